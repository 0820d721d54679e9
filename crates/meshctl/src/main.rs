//! The entry point of `meshctl`.

use std::process::ExitCode;

use meshctl::cli::Cli;
use meshctl::outcome::exit_code;

/// The allocator of every service, which `meshctl sidecar` is too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli_base::runtime::block_on(async {
        if let Some(code) = sidecar::run_if_asked().await {
            return code;
        }
        exit_code(Cli::parse_in_project().run().await)
    })
}
