//! The benchmarks. Each prints its medians with their ranges.
//!
//! The published figures are those of `sagas`, `latency` and `overload` with their defaults.

mod aged_flows;
mod cargo;
mod cores;
mod explore;
mod machine;
mod memory;
mod orders;
mod page;
mod report;
mod sagas;
mod stream;
mod verify;

use std::num::NonZeroUsize;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context;
use clap::{Parser, Subcommand};

use crate::report::Report;
use crate::sagas::aged::Aged;
use crate::sagas::curve::Curves;
use crate::sagas::idle::{self, Idle};
use crate::sagas::latency::Latency;
use crate::sagas::overload::{self, Overload};

/// Chooses between the pinned servers and those on the `PATH`.
const SERVERS: &str = "TESTKIT_SERVERS";

/// The allocator that every service uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures the mesh, and compares it with other projects.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
struct Arguments {
    #[command(subcommand)]
    what: Benchmark,
    /// Measured runs [default: 1 of overload, 5 of the others]
    #[arg(long, global = true)]
    runs: Option<NonZeroUsize>,
    /// Also write the results to this JSON file, replacing earlier results of the same benchmarks
    #[arg(long, global = true)]
    json: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Subcommand)]
enum Benchmark {
    /// Sagas a second against their latency, on the mesh in each language, on Restate and on DBOS
    Sagas(Curves),
    /// The latency of the same systems at a low, steady rate
    Latency(Latency),
    /// The first saga after an idle minute against the usual latency, in each language
    Idle(Idle),
    /// The answered rate against the offered rate, from half to eight times a service's capacity, in each language
    Overload(Overload),
    /// One system of `sagas`, `latency` or `aged`, inside its network namespace
    #[command(hide = true)]
    Trial(sagas::job::Child),
    /// The systems of `idle`, inside their network namespace
    #[command(hide = true)]
    Pauses(sagas::job::Child),
    /// One system of `overload`, inside its network namespace
    #[command(hide = true)]
    OpenLoop(sagas::job::Child),
    /// The most that one stream stores and delivers, on one server and on three
    Stream(stream::Size),
    /// `explore --races` in a new project of each language, after its build
    ExploreTemplates,
    /// Sagas and upkeep after 400 days, against a fresh mesh
    Aged(Aged),
    /// `flows stuck` and `flows show` after 400 days, against a tenth of that history
    AgedFlows(aged_flows::Size),
    /// Write the pictures and the tables of README.md and docs/internals/benchmarks.md from docs/internals/results.json
    Page,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "meshctl") {
        return Ok(meshctl::outcome::exit_code(meshctl::cli::Cli::parse_from(arguments).run().await));
    }
    if arguments.first().is_some_and(|first| first == sandbox::network::HOLDER_COMMAND) {
        return Ok(meshctl::outcome::exit_code(meshctl::cli::Cli::parse_from(std::env::args()).run().await));
    }
    if let Some(code) = sidecar::run_if_asked().await {
        return Ok(code);
    }
    // Figures are comparable only on the same server versions. A process cannot safely set its own environment, so it
    // re-executes itself.
    if std::env::var_os(SERVERS).is_none() {
        let error = Command::new(std::env::current_exe()?).args(arguments).env(SERVERS, "pinned").exec();
        return Err(error).context("cannot restart with the pinned servers");
    }
    run().await.map(|()| ExitCode::SUCCESS)
}

async fn run() -> anyhow::Result<()> {
    let Arguments { what, runs, json } = Arguments::parse();
    let default_runs = if matches!(what, Benchmark::Overload(_)) { 1 } else { 5 };
    let runs = runs.map_or(default_runs, NonZeroUsize::get);
    let mut report = Report::new(json);
    match what {
        Benchmark::Page => return page::write(),
        Benchmark::Trial(child) => return sagas::trial::run_child(&child).await,
        Benchmark::Pauses(child) => return idle::run_child(&child).await,
        Benchmark::OpenLoop(child) => return overload::run_child(&child).await,
        Benchmark::Sagas(curves) => curves.measure(&mut report, runs).await?,
        Benchmark::Latency(latency) => latency.measure(&mut report, runs).await?,
        Benchmark::Idle(idle) => idle.measure(&mut report, runs).await?,
        Benchmark::Overload(overload) => overload.measure(&mut report, runs).await?,
        Benchmark::Stream(size) => stream::measure(&mut report, runs, size).await?,
        Benchmark::ExploreTemplates => explore::templates(&mut report, runs)?,
        Benchmark::Aged(aged) => aged.measure(&mut report, runs).await?,
        Benchmark::AgedFlows(size) => aged_flows::measure(&mut report, runs, size).await?,
    }
    report.save().await
}
