//! Runs the two tiers of tests: the quick ones of `cargo test --workspace`, and the system tests.

mod failures;
pub(crate) mod guarantees;
mod named;
pub(crate) mod oldest;
mod report;
mod summary;
pub(crate) mod tiers;

use std::ffi::OsStr;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use crate::tools;
use crate::tree::{self, Tree};
pub(crate) use report::Report;
use tiers::{SystemPrograms, Tier};

/// The README's test command, with the flags that make its results complete.
const TEST: [&str; 4] = ["test", "--workspace", "--locked", "--no-fail-fast"];

/// These programs start first, so that none of them runs alone at the end.
const LONGEST: [&str; 10] = [
    "system_runtime",
    "system_libraries",
    "system_e2e",
    "system_commands",
    "system_observer",
    "system_dev",
    "system_replay",
    "system_charts",
    "system_rentals",
    "system_marketplace",
];

/// Most tests of these programs run one service and wait for much of their time, so three run at once.
const WAITING: [&str; 4] = ["system_runtime", "system_libraries", "system_commands", "system_observer"];

/// Runs the README's test command.
pub(crate) fn quick() -> anyhow::Result<Report> {
    println!("\n== cargo test --workspace");
    let begun = Instant::now();
    let mut report = Report::of(&mut tree::cargo(&TEST))?;
    report.require(named::tests(&Tree::read()?, &SystemPrograms::read()?, Tier::Quick)?);
    println!("== cargo test --workspace: {} s", begun.elapsed().as_secs());
    Ok(report)
}

/// Runs every system program.
pub(crate) fn system() -> anyhow::Result<Report> {
    println!("\n== cargo xtask system");
    let programs = SystemPrograms::read()?;
    let mut names: Vec<&str> = programs.names().collect();
    names.sort_by_key(|name| LONGEST.iter().position(|longest| longest == name).unwrap_or(LONGEST.len()));
    tree::run(tree::cargo(&TEST).args(["--no-run", "--quiet"]).args(names.iter().flat_map(|name| ["--test", name])))?;

    // Some tests run the programs of other packages.
    tree::run(&mut tree::cargo(&["build", "--workspace", "--locked", "--quiet", "--bins"]))?;

    let path = tools::path_with_newest_python()?;
    let begun = Instant::now();
    let mut report = side_by_side(&names, &path)?;
    report.require(named::tests(&Tree::read()?, &programs, Tier::System)?);
    println!("== cargo xtask system: {} s", begun.elapsed().as_secs());
    Ok(report)
}

/// Cargo runs one program at a time, which leaves cores idle while a program's last test waits.
fn side_by_side(names: &[&str], path: &OsStr) -> anyhow::Result<Report> {
    let cores = std::thread::available_parallelism().map_or(2, NonZero::get);
    let waiting = Mutex::new(names.iter());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let run_until_none_waits =
        || std::iter::from_fn(next).map(|name| run_program(name, path)).sum::<anyhow::Result<Report>>();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..(cores / 2).max(2)).map(|_| scope.spawn(run_until_none_waits)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic))).sum()
    })
}

fn run_program(name: &str, path: &OsStr) -> anyhow::Result<Report> {
    let begun = Instant::now();
    // Two of the other tests keep the cores busy. A third would cost time in all, because stalled services go on polling.
    let threads = if WAITING.contains(&name) { "--test-threads=3" } else { "--test-threads=2" };
    let report = Report::of(tree::cargo(&TEST).args(["--test", name, "--", threads]).env("PATH", path))?;
    println!("== {name}: {} s", begun.elapsed().as_secs());
    Ok(report)
}
