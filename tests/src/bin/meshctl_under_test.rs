//! The command line, as a program of this package: only those are sure to be built for its tests.

use std::process::ExitCode;

use clap::Parser;

#[tokio::main]
async fn main() -> ExitCode {
    meshctl::outcome::exit_code(meshctl::cli::Cli::parse().run().await)
}
