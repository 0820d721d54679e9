//! `meshctl` as a binary of this package, because Cargo only guarantees to build a package's own binaries for its tests.

use std::process::ExitCode;

use clap::Parser;

#[tokio::main]
async fn main() -> ExitCode {
    if let Some(code) = sidecar::run_if_asked().await {
        return code;
    }
    meshctl::outcome::exit_code(meshctl::cli::Cli::parse().run().await)
}
