//! Measures whole order sagas on the mesh, on Restate and on DBOS, in turn and under the same load generator.
//!
//! Each measurement is a [`Trial`]: one system on fresh servers, in a process and a network namespace of its own.
//!
//! The namespace needs `unshare` and `ip`. After a warm-up, [`curve`] measures throughput under rising load, and [`latency`] measures
//! a steady phase at a low rate.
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
mod comparison;
mod cpu;
pub(crate) mod curve;
mod databases;
pub(crate) mod idle;
pub(crate) mod job;
pub(crate) mod kind;
pub(crate) mod latency;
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

use clap::{Args, value_parser};

use crate::orders::Workload;
use kind::{Family, Kind};
use load::Step;
use trial::Trial;

/// The flags that `sagas`, `latency` and `aged` share.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
struct Setup {
    /// Seconds of load before anything is measured [default: 8 on Node.js, 2 elsewhere]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    warm_up: Option<u32>,
    /// Print the pg_stat_statements of a system on the mesh after each measured phase; collecting them slows it down
    #[arg(long)]
    statements: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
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
