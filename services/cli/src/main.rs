//! The entry point of `shop`.

use std::process::ExitCode;

use clap::Parser;
use cli_base::outcome::exit_code;

fn main() -> ExitCode {
    cli_base::runtime::block_on(async { exit_code(shop::Cli::parse().run().await) })
}
