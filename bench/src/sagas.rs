//! Measures whole order sagas on the mesh, on Restate and on DBOS, in turn and under the same load generator.
//!
//! Each measurement is a [`Trial`]: one system on fresh servers, in a process and a network namespace of its own.
//!
//! The namespace needs `unshare` and `ip`. After a warm-up, a steady phase measures latency, at a rate that should leave half of the
//! CPU idle, and a saturated phase measures throughput. That counts the time until the system has no work left, mails and observer
//! included. `--rate 0` leaves the steady phase out.
//!
//! The services on the libraries have a new project's defaults, and this program as their sidecar. With saga state, each of the three
//! reactions is a step with a transaction, and `orders` also notes the payment in a pure step, which is a fourth delivery.
//!
//! Restate has four partitions and keeps no finished journal, and its Rust application is built with thin LTO. DBOS starts workflows
//! without a queue. The published comparison is `sagas --runs 5 --warm-up 4 --seconds 5`, with its rows in `--systems`.
//!
//! For a flame graph of the whole machine, run this beside `bench sagas` or `bench filled outbox 300000`:
//!
//! ```sh
//! perf record -a -e cpu-clock -F 299 --call-graph dwarf,32768 -- sleep 6
//! perf script --no-inline | inferno-collapse-perf | inferno-flamegraph > flame.svg
//! ```

mod age;
pub(crate) mod aged;
mod books;
mod brokers;
mod choreography;
mod cpu;
mod databases;
mod figures;
mod kind;
mod libraries;
mod load;
mod namespace;
mod orchestrator;
pub(crate) mod overload;
mod packages;
mod phase;
mod statements;
mod system;
mod tables;
pub(crate) mod trial;

use clap::{Args, Parser, ValueEnum, value_parser};

use crate::orders::Workload;
use crate::report::Report;
use figures::Runs;
use kind::{Family, Kind};
use load::{Pace, Step};
use packages::Packages;
use trial::Trial;

/// Fewer than for the other benchmarks, because a run of all systems takes minutes.
pub(crate) const RUNS: usize = 3;
/// Sagas in flight during the warm-up: enough to open every connection and to have V8 compile the code on Node.js.
const WARM_UP_IN_FLIGHT: usize = 32;

/// The flags of `sagas`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Sagas {
    /// The systems to run, separated by commas [default: all; with several replicas, those on the mesh]
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Kind>,
    /// Sagas a second in the steady phase; 0 leaves that phase out
    #[arg(long, default_value_t = 10)]
    rate: u32,
    /// Sagas between request and confirmation in the saturated phase
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(1..))]
    in_flight: u16,
    /// Products that are ordered; with few of them, orders wait for the same rows of stock
    #[arg(long, default_value_t = Workload::SPREAD.goods, value_parser = value_parser!(u64).range(1..))]
    goods: u64,
    #[command(flatten)]
    setup: Setup,
}

/// The flags that `sagas` and `overload` share.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
struct Setup {
    /// Seconds of load before anything is measured
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    warm_up: u32,
    /// Seconds of each measured phase
    #[arg(long, default_value_t = 12, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Processes of each of the shop's services; with more than one, each service also gets its own PostgreSQL server
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=16))]
    replicas: u16,
    /// Processes that spin beside the system, to compete with it for the CPU
    #[arg(long, default_value_t = 0)]
    busy_loops: u16,
    /// Print the pg_stat_statements of a system on the mesh after each measured phase; collecting them slows it down
    #[arg(long)]
    statements: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

impl Default for Sagas {
    fn default() -> Self {
        Self::parse_from(["sagas"])
    }
}

impl Sagas {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let (setup, systems) = (self.setup, self.systems());
        setup.prepare(&systems).await?;
        let packages = if systems.iter().all(|kind| kind.is_choreography()) {
            None
        } else {
            Some(Packages::install(&systems, !setup.no_build).await?)
        };
        let workload = Workload { goods: self.goods, ..Workload::SPREAD };
        let steady = (self.rate > 0).then_some(Pace::PerSecond(self.rate.into()));
        let paces = steady.into_iter().chain([Pace::InFlight(self.in_flight.into())]);
        let steps: Vec<Step> = paces.map(|pace| Step { pace, seconds: setup.seconds.into() }).collect();
        let mut measured: Vec<Runs> = systems.into_iter().map(|kind| Runs { kind, outcomes: Vec::new() }).collect();
        // Alternate the systems, so that drift in the machine's speed affects all of them.
        for run in 1..=runs {
            for Runs { kind, outcomes } in &mut measured {
                eprintln!("sagas run {run} of {runs}: {}", kind.name());
                let trial = Trial { packages: packages.clone(), ..setup.trial(*kind, workload, steps.clone()) };
                outcomes.push(trial.run_isolated().await?);
            }
        }
        let Self { rate, in_flight, goods, .. } = self;
        let before = if steady.is_some() { format!("at {rate}/s, then as long ") } else { String::new() };
        let load = format!("{} s {before}with {in_flight} in flight; {goods} products", setup.seconds);
        report.section(&setup.title("Sagas", &load));
        figures::comparison(report, &measured, *rate, setup.busy_loops == 0);
        if let Some(shop) =
            measured.iter().find(|runs| runs.kind == Kind::ShopFull && setup.replicas == 1 && setup.busy_loops == 0)
        {
            report.section("Memory: peak memory of each service of the saturated shop");
            figures::memory(report, "", &shop.outcomes);
        }
        Ok(())
    }

    fn systems(&self) -> Vec<Kind> {
        let is_default = |kind: &Kind| {
            self.systems.is_empty()
                && kind.variant_of().is_none()
                && *kind != Kind::MeshRowsAsFound
                && (self.setup.replicas == 1 || kind.is_choreography())
        };
        Kind::value_variants().iter().copied().filter(|kind| self.systems.contains(kind) || is_default(kind)).collect()
    }
}

impl Setup {
    /// Does the steps that need network access, which a trial does not have.
    async fn prepare(self, systems: &[Kind]) -> anyhow::Result<()> {
        namespace::check().await?;
        eprintln!("{}", crate::machine::Machine::this().await?);
        if !self.no_build && systems.iter().any(|kind| matches!(kind.family(), Family::Lean | Family::Shop)) {
            crate::cargo::build_services().await?;
        }
        libraries::install(systems).await
    }

    fn trial(self, system: Kind, workload: Workload, steps: Vec<Step>) -> Trial {
        let warm_up = Step { pace: Pace::InFlight(WARM_UP_IN_FLIGHT), seconds: self.warm_up.into() };
        let statements = self.statements && system.is_choreography();
        let Self { replicas, busy_loops, .. } = self;
        Trial { system, replicas, busy_loops, workload, warm_up, steps, statements, packages: None, age: None }
    }

    /// Results with replicas or busy loops have their own name, so that they do not replace the others in the file of results.
    fn title(self, name: &str, load: &str) -> String {
        let name = match self.busy_loops {
            0 => name.to_owned(),
            1 => format!("{name} beside a busy loop"),
            loops => format!("{name} beside {loops} busy loops"),
        };
        match self.replicas {
            1 => format!("{name}: {load}"),
            replicas => format!("{name} with {replicas} replicas: a PostgreSQL server for each service; {load}"),
        }
    }
}
