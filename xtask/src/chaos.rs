//! Builds and runs the chaos suite: `cargo xtask chaos random --seeds 1..11`.

mod mutations;

use std::process::{Command, ExitCode};

use anyhow::Context;
use clap::Args;

use crate::tree;

/// Arguments passed unchanged to the chaos suite.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Chaos {
    /// everything, sweep, random, rerun, sample, mutations; `--help` says more
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Chaos {
    /// Passes on the suite's exit code, because each code has its own meaning.
    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        tree::run(&mut tree::cargo(&[
            "build",
            "--quiet",
            "--workspace",
            "--bin",
            "chaos",
            "--bin",
            "shop-under-chaos",
            "--bin",
            "meshctl",
        ]))?;
        if self.arguments.iter().any(|argument| argument == "mutations") {
            mutations::build()?;
        }
        // Cargo puts `chaos` next to this executable.
        let own = std::env::current_exe().context("cannot find this program's own file")?;
        let mut chaos = Command::new(own.with_file_name("chaos"));
        let status = chaos.args(&self.arguments).current_dir(tree::root()).status().context("cannot run the suite")?;
        // A suite killed by a signal has no exit code and has not finished.
        let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(8);
        Ok(ExitCode::from(code))
    }
}
