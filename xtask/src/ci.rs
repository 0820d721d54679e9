//! Runs the CI checks. The last line of output is the test summary.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};
use std::time::Instant;

use anyhow::Context;

use crate::tree;

mod failures;
pub(crate) mod scripts;
mod summary;

use failures::Failures;
use summary::Summary;

/// The function that runs one step.
type Work = fn() -> anyhow::Result<()>;

/// Redundant after a build with `.ci/rustc-linted`, which runs clippy itself.
const CLIPPY: (&str, Work) = ("lints", || clippy("--workspace --all-targets"));

/// The other steps that only analyse the source. Each selects the third-party features of the whole workspace, so that no dependency is
/// checked twice.
const LINTS: &[(&str, Work)] = &[
    // Also lints `mesh` as a user's service builds it: without `testing` and `failpoints`.
    ("lints without the shop", || {
        clippy("-p meshctl -p mesh -p released-api --no-default-features --features shared-features")
    }),
    ("scripts", scripts::check),
    ("query metadata", || own(&["sqlx-prepare", "--check"])),
];

/// The steps before the tests. `tidy` is one of the tests.
const STEPS: &[(&str, Work)] = &[
    ("formatting", || tree::run(&mut tree::cargo(&["fmt", "--all", "--check"]))),
    ("generated files", || own(&["schemas", "--check"])),
    ("the shop's files against its code", sync),
    ("an image", || own(&["image", "--trial"])),
    ("the release archive", || own(&["dist", "--debug"])),
];

/// Runs the steps until one fails, then the tests beside the lints. Returns whether both passed.
pub(crate) fn run(build_lints: bool) -> anyhow::Result<bool> {
    run_steps(STEPS)?;
    println!("\n== the tests");
    std::thread::scope(|scope| {
        let lints = scope.spawn(|| lints_in_the_background(build_lints));
        tests(|| lints.join().map_err(|_| anyhow::anyhow!("the lints panicked"))?)
    })
}

/// Runs the lints until one fails.
pub(crate) fn lint(build_lints: bool) -> anyhow::Result<()> {
    if !build_lints {
        run_steps(&[CLIPPY])?;
    }
    run_steps(LINTS)
}

fn run_steps(steps: &[(&str, Work)]) -> anyhow::Result<()> {
    for (title, work) in steps {
        println!("\n== {title}");
        let begun = Instant::now();
        work().with_context(|| format!("failed: {title}"))?;
        println!("== {title}: {} s", begun.elapsed().as_secs());
    }
    Ok(())
}

/// The tests mostly wait for servers, so the lints run alongside them at the lowest priority. The lints have their own target
/// directory, because some tests call Cargo and would wait for its lock.
fn lints_in_the_background(build_lints: bool) -> anyhow::Result<Output> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(program).arg("lint").args(build_lints.then_some("--build-lints"));
    nice.env("CARGO_TARGET_DIR", tree::target().join("lints")).env_remove("RUSTC_WORKSPACE_WRAPPER");
    nice.current_dir(tree::root()).output().context("cannot run the lints")
}

fn clippy(selection: &str) -> anyhow::Result<()> {
    let mut clippy = tree::cargo(&["clippy", "--locked", "--quiet"]);
    tree::run(clippy.args(selection.split(' ')).args(["--", "-D", "warnings"]))
}

/// Runs `meshctl sync --check`. `--all-targets` gives the programs the features of the test build, and lints the targets that
/// build skipped.
fn sync() -> anyhow::Result<()> {
    tree::run(&mut tree::cargo(&["build", "--workspace", "--all-targets", "--locked", "--quiet"]))?;
    let meshctl = std::env::current_exe().context("cannot find this program's own file")?.with_file_name("meshctl");
    tree::run(Command::new(meshctl).args(["sync", "--check", "--no-build"]).current_dir(tree::root()))
}

/// Runs an xtask subcommand in a child process, so that any servers it starts end with it.
fn own(arguments: &[&str]) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    tree::run(Command::new(program).args(arguments).current_dir(tree::root()))
}

/// Runs `cargo test --workspace` to its end. The last lines repeat the failures and sum up the results of all test programs.
fn tests(lints: impl FnOnce() -> anyhow::Result<Output>) -> anyhow::Result<bool> {
    let begun = Instant::now();
    let mut cargo = tree::cargo(&["test", "--workspace", "--locked", "--no-fail-fast"]);
    let mut child = cargo.stdout(Stdio::piped()).spawn().context("cannot run cargo test")?;
    let (mut summary, mut failures) = (Summary::default(), Failures::default());
    let mut ours = std::io::stdout().lock();
    for line in BufReader::new(child.stdout.take().context("cargo test has no output")?).split(b'\n') {
        let line = line?;
        ours.write_all(&line)?;
        ours.write_all(b"\n")?;
        let line = String::from_utf8_lossy(&line);
        summary.read(&line);
        failures.read(&line);
    }
    let (tested, lints) = (child.wait()?, lints()?);
    ours.write_all(&lints.stdout)?;
    ours.write_all(&lints.stderr)?;
    let passed = tested.success() && summary.is_complete() && lints.status.success();
    for line in failures.lines() {
        writeln!(ours, "{line}")?;
    }
    writeln!(ours, "\n== all of {} test programs", summary.programs)?;
    writeln!(ours, "{}", summary.line(passed, begun.elapsed()))?;
    Ok(passed)
}
