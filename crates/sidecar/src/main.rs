//! The entry point of `sidecar`, which is `meshctl sidecar` without the rest of `meshctl`.

use std::process::ExitCode;

/// The allocator of every service.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli_base::runtime::block_on(sidecar::run())
}
