//! Runs the CI checks. The last line of output is the test summary.

use std::panic::resume_unwind;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::steps::{self, Step, clippy, own};
use crate::suite::Report;
use crate::{changes, pre_release, scripts, suite, tools, tree};

/// Redundant after a build with `.ci/rustc-linted`, which runs clippy itself.
const CLIPPY: Step = ("lints", || clippy("--workspace --all-targets --test *"));

/// Lints `mesh` as a user's service builds it: without `testing` and `failpoints`. It selects the third-party features of the whole
/// workspace, so that no dependency is checked twice.
const CLIPPY_FOR_USERS: Step = ("lints without the features of tests", || {
    clippy("-p sagamesh-meshctl -p sagamesh --no-default-features --features shared-features")
});

const SCRIPTS: Step = ("scripts", scripts::check);

/// The checks besides the lints.
const STEPS: &[Step] = &[
    ("formatting", || tree::run(&mut tree::cargo(&["fmt", "--all", "--check"]))),
    ("tidy", || own(&["tidy"])),
    ("dependencies", || run_tool("cargo-deny", "0.19.0", &["--locked", "check", "bans", "licenses", "sources"])),
    ("workflows", || run_tool("actionlint", "1.7.12", &[])),
    ("generated files", || own(&["schemas", "--check"])),
    ("the files of the shop and of loyalty against their code", sync),
];

/// Arguments of `cargo xtask ci`.
#[derive(Debug, clap::Args)]
pub(crate) struct Ci {
    /// Leave out clippy for the whole workspace, because the build runs it
    #[arg(long)]
    build_lints: bool,
    /// The commit that the change is based on. It selects the pre-release checks [default: the last one three hours before HEAD],
    /// and leaves out the system tests if only Markdown changed [default: where the branch left its upstream]
    #[arg(long, env = "CI_SINCE", value_name = "COMMIT")]
    since: Option<String>,
    /// Begin no pre-release check after this time, and name those that are left out
    #[arg(long, value_name = "SECONDS")]
    checks_within: Option<u64>,
}

/// Runs the steps until one fails, then both tiers of tests, and then the pre-release checks. Returns whether the tests passed.
pub(crate) fn run(arguments: &Ci) -> anyhow::Result<bool> {
    let build_lints = arguments.build_lints;
    let since = arguments.since.as_deref();
    let deadline = arguments.checks_within.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    beside_scripts(STEPS.iter().chain(clippy_steps(build_lints)))?;
    let begun = Instant::now();
    let mut reports = vec![suite::quick()?];
    match changes::only_markdown_since(&tree::root(), since)? {
        Some(base) => println!("\n== not run, as only Markdown has changed since {base}: cargo xtask system"),
        None => reports.push(suite::system()?),
    }
    let report = reports.into_iter().sum::<Report>();
    let took = begun.elapsed();
    if report.has_passed() {
        pre_release::run_touched(since, deadline)?;
    }
    Ok(report.conclude(took))
}

/// Runs the lints until one fails.
pub(crate) fn lint(build_lints: bool) -> anyhow::Result<()> {
    beside_scripts(clippy_steps(build_lints))
}

fn clippy_steps(build_lints: bool) -> &'static [Step] {
    if build_lints { &[CLIPPY_FOR_USERS] } else { &[CLIPPY, CLIPPY_FOR_USERS] }
}

/// Runs the steps while the scripts are checked, because that keeps only one core busy.
fn beside_scripts<'a>(others: impl IntoIterator<Item = &'a Step>) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let scripts = scope.spawn(|| steps::run([&SCRIPTS]));
        steps::run(others).and(scripts.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

fn run_tool(name: &'static str, version: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let program = tools::pinned(name, version, name)?;
    tree::run(Command::new(program).args(arguments).current_dir(tree::root()))
}

/// Checks the generated files. The selection gives the programs the features of the test build, and builds the test programs and the
/// benchmark that `cargo test` leaves out, so that they are linted too.
fn sync() -> anyhow::Result<()> {
    let targets = ["--bins", "--test", "*", "--bench", "*"];
    tree::run(tree::cargo(&["build", "--workspace", "--locked", "--quiet"]).args(targets))?;
    let meshctl = std::env::current_exe().context("cannot find this program's own file")?.with_file_name("meshctl");
    // Each of the other examples has a test that does this.
    for project in [tree::root(), tree::root().join("examples/loyalty")] {
        tree::run(Command::new(&meshctl).args(["check", "--only", "generated", "--no-build"]).current_dir(project))?;
    }
    Ok(())
}
