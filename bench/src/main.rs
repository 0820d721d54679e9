//! The benchmarks. Each prints ratios measured within one run on one machine, with their spread, and checks that no event was
//! lost or reordered.
//!
//! The published figures use `--rows 50000` for `relay`, and `--rows 30000` for `consumer` and `stream`.

mod aged_flows;
mod bare;
mod broker;
mod cargo;
mod ceiling;
mod consume;
mod cores;
mod drain;
mod event;
mod explore;
mod growth;
mod isolation;
mod latency;
mod limit;
mod machine;
mod memory;
mod occupancy;
mod orders;
mod page;
mod plot;
mod raw;
mod replicas;
mod report;
mod rig;
mod saga_state;
mod sagas;
mod sidecar;
mod verify;

use std::num::NonZeroUsize;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context;
use clap::{Args, Parser, Subcommand};

use crate::broker::Copies;
use crate::report::Report;
use crate::rig::Sync;
use crate::sagas::Sagas;
use crate::sagas::aged::Aged;
use crate::sagas::overload::Overload;

/// The number of measured runs, unless a benchmark has its own default.
const RUNS: usize = 5;
/// Chooses between the pinned servers and those on the `PATH`.
const SERVERS: &str = "TESTKIT_SERVERS";

/// The allocator that every service uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures the mesh against hardware limits, textbook implementations and other projects.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
struct Arguments {
    #[command(subcommand)]
    what: Benchmark,
    #[command(flatten)]
    size: Size,
    /// Also write the results to this JSON file, replacing earlier results of the same benchmarks
    #[arg(long, global = true)]
    json: Option<PathBuf>,
}

/// The size of the measurement.
#[derive(Debug, Clone, Copy, Args)]
struct Size {
    /// Measured runs of each benchmark, after a warm-up [default: 5; 3 for sagas, saga-state and overload]
    #[arg(long, global = true)]
    runs: Option<NonZeroUsize>,
    /// Events in the backlog that is drained or consumed
    #[arg(long, global = true, default_value_t = 200_000)]
    rows: usize,
}

#[derive(Debug, Clone, PartialEq, Subcommand)]
enum Benchmark {
    /// Whole sagas on the mesh in each language, on Restate and on DBOS, and the memory of the services
    #[command(aliases = ["p6", "p10"])]
    Sagas(Sagas),
    /// The shop at three times its capacity
    Overload(Overload),
    /// One system of `sagas` or `overload`, inside its network namespace
    #[command(hide = true)]
    Trial(sagas::trial::Child),
    /// Relay against bare publishing
    #[command(alias = "p1")]
    Relay,
    /// `relay` with three servers and a replicated stream
    #[command(alias = "p1-r3")]
    RelayReplicated,
    /// `relay` with the default sync of nats-server
    #[command(alias = "p2")]
    RelayDefaultSync,
    /// Latency from commit to stored in the stream, at 200 events per second
    #[command(alias = "p4")]
    Latency,
    /// Consumer against the textbook consumer
    #[command(alias = "p5")]
    Consumer,
    /// Relay over backlogs and consumer over inboxes of growing size
    #[command(alias = "p8")]
    Growth,
    /// One of the sizes of `growth`
    #[command(hide = true)]
    Filled(growth::Filled),
    /// Four replicas against one, and the time of a takeover after SIGTERM and SIGKILL
    Replicas,
    /// One process of `replicas`
    #[command(hide = true)]
    Replica(replicas::Replica),
    /// The most that one stream stores and delivers, on one server and on three
    Stream,
    /// Everything from `sagas` to `growth`
    All,
    /// `explore --races` in a new project of each language, after its build
    ExploreTemplates,
    /// A saga's step against a subscriber with one statement, also with a million states
    SagaState(saga_state::Size),
    /// Sagas and upkeep after 400 days, against a fresh mesh
    Aged(Aged),
    /// `flows stuck` and `flows show` after 400 days, against a tenth of that history
    AgedFlows(aged_flows::Size),
    /// One event behind 10,000 of another key or tenant
    Isolation,
    /// A TypeScript subscriber behind the sidecar against one in Rust
    Sidecar(sidecar::Size),
    /// Write the tables of docs/performance.md, and docs/performance/details.md with its plots, from docs/performance/results.json
    Page,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == "meshctl") {
        return Ok(meshctl::outcome::exit_code(meshctl::cli::Cli::parse_from(arguments).run().await));
    }
    if let Some(code) = meshctl::relay::run_if_asked().await {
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
    let Arguments { what, size, json } = Arguments::parse();
    let mut report = Report::default();
    match what {
        Benchmark::Page => return page::write(),
        Benchmark::Filled(filled) => return filled.measure().await,
        Benchmark::Trial(child) => return child.run().await,
        Benchmark::Replica(replica) => return replica.run().await,
        Benchmark::All => {
            for one in [
                Benchmark::Relay,
                Benchmark::RelayReplicated,
                Benchmark::RelayDefaultSync,
                Benchmark::Latency,
                Benchmark::Consumer,
                Benchmark::Growth,
                Benchmark::Sagas(Sagas::default()),
                Benchmark::Overload(Overload::default()),
            ] {
                one.measure(&mut report, size).await?;
            }
        }
        one => one.measure(&mut report, size).await?,
    }
    report.finish(json.as_deref()).await
}

impl Benchmark {
    async fn measure(self, report: &mut Report, Size { runs, rows }: Size) -> anyhow::Result<()> {
        let default =
            if matches!(self, Self::Sagas(_) | Self::Overload(_) | Self::SagaState(_)) { sagas::RUNS } else { RUNS };
        let runs = runs.map_or(default, NonZeroUsize::get);
        match self {
            Self::Sagas(sagas) => sagas.measure(report, runs).await,
            Self::Overload(overload) => overload.measure(report, runs).await,
            Self::Relay => limit::against_bare(report, runs, rows, Copies::One, Sync::Always).await,
            Self::RelayReplicated => limit::against_bare(report, runs, rows, Copies::Three, Sync::Always).await,
            Self::RelayDefaultSync => limit::against_bare(report, runs, rows, Copies::One, Sync::Default).await,
            Self::Latency => latency::commit_to_stored(report, runs).await,
            Self::Consumer => consume::against_textbook(report, runs, rows).await,
            Self::Growth => growth::against_size(report, runs).await,
            Self::Replicas => replicas::measure(report, runs).await,
            Self::Stream => ceiling::of_one_stream(report, runs, rows).await,
            Self::ExploreTemplates => explore::templates(report, runs),
            Self::SagaState(size) => saga_state::measure(report, runs, size).await,
            Self::Aged(aged) => aged.measure(report, runs).await,
            Self::AgedFlows(size) => aged_flows::measure(report, runs, size).await,
            Self::Isolation => isolation::measure(report, runs).await,
            Self::Sidecar(size) => sidecar::measure(report, runs, size).await,
            // These are not benchmarks themselves.
            Self::All | Self::Filled(_) | Self::Trial(_) | Self::Replica(_) | Self::Page => Ok(()),
        }
    }
}
