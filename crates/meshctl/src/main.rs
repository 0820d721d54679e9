//! The entry point of `meshctl`.

use std::process::ExitCode;

use anyhow::Context;
use meshctl::cli::Cli;
use meshctl::outcome::exit_code;

/// The allocator of every service, which `meshctl relay` is too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return exit_code(Err(error).context("cannot start the runtime")),
    };
    if let Some(code) = runtime.block_on(project::shop::services::run_if_asked()) {
        return code;
    }
    if let Some(code) = runtime.block_on(sidecar::run_if_asked()) {
        return code;
    }
    exit_code(runtime.block_on(Cli::parse_in_project().run()))
}
