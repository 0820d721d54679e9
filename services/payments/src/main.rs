//! Entry point of the payments service.

use std::process::ExitCode;

/// What the runtime ends with when it cannot be configured.
const USAGE: u8 = 2;

/// Facts and headers are many small values; the C library's allocator takes half of a consumer's time with them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    if let Err(error) = payments::http::token().check() {
        eprintln!("payments: {error}");
        return ExitCode::from(USAGE);
    }
    payments::service().main().await
}
