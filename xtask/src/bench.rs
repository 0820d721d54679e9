//! Builds the benchmarks in release mode and runs them: `cargo xtask bench sagas`.

use clap::Args;

use crate::tree;

/// Arguments passed unchanged to the benchmark program.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Bench {
    /// A measure, such as sagas or idle; `--help` lists the others
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

impl Bench {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let mut cargo = tree::cargo(&["run", "--quiet", "--package", "bench"]);
        // The benchmark is also the sidecar, which a release builds with this feature.
        cargo.args(["--release", "--features", "sagamesh/shared-features", "--"]).args(&self.arguments);
        tree::run(&mut cargo)
    }
}

/// Runs the benchmark of promised times. It takes the build of the tests, so an optimised one is only faster.
pub(crate) fn promises() -> anyhow::Result<()> {
    tree::run(&mut tree::cargo(&["test", "--workspace", "--locked", "--bench", "promises"]))
}
