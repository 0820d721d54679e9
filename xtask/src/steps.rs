//! Runs titled steps one after the other, and times each.

use std::process::Command;
use std::time::Instant;

use anyhow::Context;

use crate::tree;

/// A title, and the function that does the work.
pub(crate) type Step = (&'static str, fn() -> anyhow::Result<()>);

/// Runs the steps until one fails.
pub(crate) fn run<'a>(steps: impl IntoIterator<Item = &'a Step>) -> anyhow::Result<()> {
    for (title, work) in steps {
        println!("\n== {title}");
        let begun = Instant::now();
        work().with_context(|| format!("failed: {title}"))?;
        println!("== {title}: {} s", begun.elapsed().as_secs());
    }
    Ok(())
}

/// Runs clippy on the packages and targets that these flags select.
pub(crate) fn clippy(selection: &str) -> anyhow::Result<()> {
    let mut clippy = tree::cargo(&["clippy", "--locked", "--quiet"]);
    tree::run(clippy.args(selection.split(' ')).args(["--", "-D", "warnings"]))
}

/// Runs an xtask subcommand in a child process, so that any servers it starts end with it.
pub(crate) fn own(arguments: &[&str]) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    tree::run(Command::new(program).args(arguments).current_dir(tree::root()))
}
