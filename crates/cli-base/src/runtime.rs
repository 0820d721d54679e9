//! Starts the async runtime of a program.

use std::process::ExitCode;

use anyhow::Context;

use crate::outcome::exit_code;

/// Runs a program to its end. Where `#[tokio::main]` would panic, as without free file descriptors, this prints an error.
pub fn block_on(program: impl Future<Output = ExitCode>) -> ExitCode {
    match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(program),
        Err(error) => exit_code(Err(error).context("cannot start the runtime")),
    }
}
