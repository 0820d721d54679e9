//! Regenerates or checks the committed files derived from the contracts and the runtime's definitions.

use std::process::Command;

use crate::tree;

/// The test programs that generate the files and compare them with the committed ones.
const WRITERS: [&str; 3] = ["contracts", "documents", "sql_schema"];

/// The variables that make those tests write the files and add new contracts to the lock file. Only this command sets the
/// second, so that blessing expected files never releases a contract by accident.
const WRITE: [&str; 2] = ["BLESS", "RELEASE_CONTRACTS"];

/// Arguments of `cargo xtask schemas`.
#[derive(Debug, clap::Args)]
pub(crate) struct Schemas {
    /// Only compare; exit with 1 if a generated file is out of date
    #[arg(long)]
    check: bool,
}

impl Schemas {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        tree::run(&mut self.command())
    }

    fn command(&self) -> Command {
        // Select the whole workspace to reuse the build of `cargo test --workspace`.
        let mut cargo = tree::cargo(&["test", "--workspace", "--quiet"]);
        cargo.args(WRITERS.iter().flat_map(|writer| ["--test", writer]));
        for variable in WRITE {
            if self.check {
                cargo.env_remove(variable);
            } else {
                cargo.env(variable, "1");
            }
        }
        cargo
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_mode_clears_the_variables_that_write_files() {
        let given = |check| {
            let command = Schemas { check }.command();
            WRITE.map(|name| command.get_envs().any(|(variable, value)| variable == name && value.is_some()))
        };
        assert_eq!(given(true), [false, false]);
        assert_eq!(given(false), [true, true]);
    }
}
