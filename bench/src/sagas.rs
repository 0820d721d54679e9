//! Measures whole order sagas on the mesh, on Restate and on DBOS, in turn and under the same load generator.
//!
//! Each measurement is a [`Trial`]: one system on fresh servers, in a process and a network namespace of its own.
//!
//! The namespace needs `unshare` and `ip`. After a warm-up, a steady phase measures latency, at a rate that should leave half of the
//! CPU idle, and a saturated phase measures throughput. That counts the time until the system has no work left.
//!
//! The services on the libraries have this program as their sidecar, and those in Rust are the program `lean` beside it. To compare
//! two builds, put each into its own folder of the target directory, and run them in turn with `--no-build`.
//!
//! Restate has four partitions and keeps no finished journal. DBOS starts workflows without a queue.
//!
//! For a flame graph of the whole machine, run this beside `bench sagas`:
//!
//! ```sh
//! perf record -a -e cpu-clock -F 299 --call-graph dwarf,32768 -- sleep 6
//! perf script --no-inline | inferno-collapse-perf | inferno-flamegraph > flame.svg
//! ```

mod age;
pub(crate) mod aged;
mod books;
mod broker;
mod choreography;
mod cpu;
mod databases;
mod figures;
pub(crate) mod idle;
pub(crate) mod job;
pub(crate) mod kind;
mod libraries;
mod load;
mod namespace;
mod orchestrator;
mod packages;
mod phase;
mod statements;
mod system;
mod tables;
pub(crate) mod trial;

use anyhow::ensure;
use clap::{Args, Parser, ValueEnum, value_parser};

use crate::orders::Workload;
use crate::report::Report;
use figures::{Run, Runs};
use kind::{Family, Kind};
use load::{Pace, Step};
use packages::Packages;
use trial::Trial;

/// Unless they are named, these systems have no saturated phase: a library's throughput is published with saga state.
const LATENCY_ONLY: [Kind; 2] = [Kind::Typescript, Kind::Python];
/// Unless it is named, this system has no steady phase: a request that comes alone shares no transaction.
const THROUGHPUT_ONLY: Kind = Kind::PythonBatch;
/// Sagas a second at which latency is published.
const STEADY_RATE: u32 = 10;

/// The flags of `sagas`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Sagas {
    /// The systems to run, separated by commas [default: the published ones]
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Kind>,
    /// Sagas a second in the steady phase; 0 leaves that phase out
    #[arg(long, default_value_t = STEADY_RATE)]
    rate: u32,
    /// Sagas between request and confirmation in the saturated phase; 0 leaves that phase out
    #[arg(long, default_value_t = 256)]
    in_flight: u16,
    /// Products that are ordered; with few of them, orders wait for the same rows of stock
    #[arg(long, default_value_t = Workload::SPREAD.goods, value_parser = value_parser!(u64).range(1..))]
    goods: u64,
    #[command(flatten)]
    setup: Setup,
}

/// The flags that `sagas` and `aged` share.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
struct Setup {
    /// Seconds of load before anything is measured [default: 8 on Node.js, 2 elsewhere]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    warm_up: Option<u32>,
    /// Seconds of each measured phase
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Print the pg_stat_statements of a system on the mesh after each measured phase; collecting them slows it down
    #[arg(long)]
    statements: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

impl Sagas {
    /// Reports and saves the figures so far after each run. A failed trial is left out of them, and fails the command at its end.
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        ensure!(self.rate > 0 || self.in_flight > 0, "--rate 0 and --in-flight 0 leave nothing to measure");
        let systems = self.systems();
        prepare(&systems, !self.setup.no_build).await?;
        let packages = if systems.iter().all(|kind| kind.is_choreography()) {
            None
        } else {
            Some(Packages::install(&systems, !self.setup.no_build).await?)
        };
        let mut measured: Vec<Runs> = systems.into_iter().map(|kind| Runs { kind, runs: Vec::new() }).collect();
        let mut failed = Vec::new();
        // Alternate the systems, so that drift in the machine's speed affects all of them.
        for number in 1..=runs {
            for system in &mut measured {
                let name = system.kind.name();
                eprintln!("sagas run {number} of {runs}: {name}");
                let run = self.run(system.kind, packages.clone()).await;
                if let Err(error) = &run {
                    eprintln!("  FAILED: {error:#}");
                    failed.push(format!("{name} failed in run {number}"));
                }
                system.runs.push(run.unwrap_or_default());
            }
            report.section(&self.title(&failed));
            figures::comparison(report, &measured, self.rate);
            report.save().await?;
        }
        ensure!(failed.is_empty(), "{}", failed.join("; "));
        Ok(())
    }

    fn systems(&self) -> Vec<Kind> {
        let is_default = |kind: &Kind| self.systems.is_empty() && *kind != Kind::MeshRowsAsFound;
        Kind::value_variants().iter().copied().filter(|kind| self.systems.contains(kind) || is_default(kind)).collect()
    }

    async fn run(&self, system: Kind, packages: Option<Packages>) -> anyhow::Result<Run> {
        let is_latency_only = self.systems.is_empty() && LATENCY_ONLY.contains(&system);
        let is_throughput_only = self.systems.is_empty() && system == THROUGHPUT_ONLY;
        let steady = (self.rate > 0 && !is_throughput_only).then_some(Pace::PerSecond(self.rate.into()));
        let saturated = (self.in_flight > 0 && !is_latency_only).then_some(Pace::InFlight(self.in_flight.into()));
        let steps = steady.into_iter().chain(saturated).map(|pace| Step { pace, seconds: self.setup.seconds.into() });
        let workload = Workload { goods: self.goods, ..Workload::SPREAD };
        let trial = Trial { packages, ..self.setup.trial(system, workload, steps.collect()) };
        let mut phases = trial.run_isolated().await?.phases.into_iter();
        Ok(Run { steady: steady.and_then(|_| phases.next()), saturated: phases.next() })
    }

    fn title(&self, failed: &[String]) -> String {
        let Self { rate, in_flight, goods, setup: Setup { seconds, .. }, .. } = self;
        let load = match (rate, in_flight) {
            (0, _) => format!("with {in_flight} in flight"),
            (_, 0) => format!("at {rate}/s"),
            _ => format!("at {rate}/s, then as long with {in_flight} in flight"),
        };
        let mut title = format!("Sagas: {seconds} s {load}; {goods} products");
        title.extend(failed.iter().map(|failure| format!("; {failure}")));
        title
    }
}

impl Setup {
    fn trial(self, system: Kind, workload: Workload, steps: Vec<Step>) -> Trial {
        let warm_up = Step::warm_up(self.warm_up.unwrap_or(system.warm_up_seconds()));
        let statements = self.statements && system.is_choreography();
        Trial { system, workload, warm_up, steps, statements, packages: None, age: None }
    }
}

/// Does the steps that need network access, which a trial does not have.
async fn prepare(systems: &[Kind], builds: bool) -> anyhow::Result<()> {
    namespace::check().await?;
    eprintln!("{}", crate::machine::Machine::this().await?);
    if builds && systems.iter().any(|kind| kind.family() == Family::Lean) {
        crate::cargo::build_services().await?;
    }
    libraries::install(systems).await
}
