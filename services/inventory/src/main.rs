//! Entry point of the inventory service.

use std::process::ExitCode;

/// Facts and headers are many small values; the C library's allocator takes half of a consumer's time with them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    inventory::run().await
}
