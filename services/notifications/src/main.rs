//! Entry point of the notifications service.

use std::process::ExitCode;

/// Events and headers are many small allocations; with the C library's allocator they take half of a consumer's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    notifications::run().await
}
