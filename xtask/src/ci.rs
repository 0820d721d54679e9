//! Runs the CI checks. The last line of output is the test summary.

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::time::Instant;

use anyhow::Context;

use crate::steps::{self, Step, clippy, own};
use crate::{pre_release, tree};

mod failures;
pub(crate) mod scripts;
mod summary;

use failures::Failures;
use summary::Summary;

/// Redundant after a build with `.ci/rustc-linted`, which runs clippy itself.
const CLIPPY: Step = ("lints", || clippy("--workspace --all-targets --test *"));

/// The other steps that only analyse the source. Each selects the third-party features of the whole workspace, so that no dependency is
/// checked twice.
const LINTS: &[Step] = &[
    // Also lints `mesh` as a user's service builds it: without `testing` and `failpoints`.
    ("lints without the shop", || {
        clippy("-p meshctl -p mesh -p released-api --no-default-features --features shared-features")
    }),
    ("scripts", scripts::check),
];

/// The steps before the lints. `tidy` is one of the tests.
const STEPS: &[Step] = &[
    ("formatting", || tree::run(&mut tree::cargo(&["fmt", "--all", "--check"]))),
    ("generated files", || own(&["schemas", "--check"])),
    ("the shop's files against its code", sync),
];

/// Runs the steps until one fails, then the tests. Returns whether they passed.
pub(crate) fn run(build_lints: bool, since: Option<&str>) -> anyhow::Result<bool> {
    steps::run(STEPS)?;
    lint(build_lints)?;
    pre_release::run_touched(since)?;
    test()
}

/// Runs the lints until one fails.
pub(crate) fn lint(build_lints: bool) -> anyhow::Result<()> {
    if !build_lints {
        steps::run(&[CLIPPY])?;
    }
    steps::run(LINTS)
}

/// Runs `meshctl sync --check`. The selection gives the programs the features of the test build, and builds the test programs that
/// `cargo test` leaves out, so that they are linted too.
fn sync() -> anyhow::Result<()> {
    tree::run(&mut tree::cargo(&["build", "--workspace", "--bins", "--test", "*", "--locked", "--quiet"]))?;
    let meshctl = std::env::current_exe().context("cannot find this program's own file")?.with_file_name("meshctl");
    tree::run(Command::new(meshctl).args(["sync", "--check", "--no-build"]).current_dir(tree::root()))
}

/// Runs the README's test command, repeats the failures, and sums up the results. Returns whether everything passed.
fn test() -> anyhow::Result<bool> {
    println!("\n== cargo test --workspace");
    let (begun, (output, pipe)) = (Instant::now(), std::io::pipe()?);
    let mut cargo = tree::cargo(&["test", "--workspace", "--locked", "--no-fail-fast"])
        .stdout(pipe.try_clone()?)
        .stderr(pipe)
        .spawn()
        .context("cannot run the tests")?;
    let (mut summary, mut failures) = (Summary::default(), Failures::default());
    for line in BufReader::new(output).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        println!("{line}");
        summary.read(&line);
        failures.read(&line);
    }
    let passed = cargo.wait()?.success() && summary.is_complete();
    failures.lines().for_each(|line| println!("{line}"));
    println!("\n== all of {} test programs\n{}", summary.programs, summary.line(passed, begun.elapsed()));
    Ok(passed)
}
