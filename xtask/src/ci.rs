//! Runs the CI checks. The last line of output is the test summary.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::tree;

mod failures;
mod programs;
pub(crate) mod scripts;
mod summary;

use failures::Failures;
use programs::{Ended, Group, Programs};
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
    ("lints of the orchestrators in Rust", || {
        let manifest = "--manifest-path=bench/orchestrators/rust/Cargo.toml";
        tree::run(&mut tree::cargo(&["fmt", "--check", manifest]))?;
        clippy(&format!("{manifest} --target-dir=target"))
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
    let (programs, begun) = (Programs::build()?, Instant::now());
    let (light, compiling) =
        side_by_side(|| programs.run(&[Group::Light]), || programs.run(&[Group::Compiling, Group::Light]))?;
    let browser = programs.run(&[Group::Browser])?;
    let (lints, loaded) = side_by_side(|| lints_in_the_background(build_lints), || programs.run(&[Group::Loaded]))?;
    Ok(report([light, compiling, browser, loaded].into_iter().flatten().collect(), &lints, begun.elapsed()))
}

fn side_by_side<A: Send, B>(
    one: impl FnOnce() -> anyhow::Result<A> + Send,
    other: impl FnOnce() -> anyhow::Result<B>,
) -> anyhow::Result<(A, B)> {
    std::thread::scope(|scope| {
        let (one, other) = (scope.spawn(one), other());
        Ok((one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?, other?))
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

/// Runs the lints at the lowest priority, in the time that tests spend waiting. They reuse the macros and build scripts of the
/// test build, and so hold the lock of its directory.
fn lints_in_the_background(build_lints: bool) -> anyhow::Result<Output> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(program).arg("lint").args(build_lints.then_some("--build-lints"));
    nice.env_remove("RUSTC_WORKSPACE_WRAPPER");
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

/// Prints each program's time, repeats the failures, and sums up the results. Returns whether everything passed.
fn report(mut programs: Vec<Ended>, lints: &Output, took: Duration) -> bool {
    print!("{}{}", String::from_utf8_lossy(&lints.stdout), String::from_utf8_lossy(&lints.stderr));
    println!("\n== the time of each test program");
    programs.sort_by_key(|program| program.took);
    let (mut summary, mut failures) = (Summary::default(), Failures::default());
    for program in &programs {
        println!("{program}");
        for line in program.output.lines() {
            summary.read(line);
            failures.read(line);
        }
    }
    failures.lines().for_each(|line| println!("{line}"));
    if !lints.status.success() {
        println!("\n== the lints FAILED; their output precedes the times");
    }
    let passed = programs.iter().all(|program| program.passed) && summary.is_complete() && lints.status.success();
    println!("\n== all of {} test programs\n{}", summary.programs, summary.line(passed, took));
    passed
}
