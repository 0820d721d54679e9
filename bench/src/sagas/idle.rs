//! Measures the first saga after a pause against the usual latency, in each language.
//!
//! To save time, the three meshes run side by side, each on its own servers. They are idle during the same pause, and only one
//! has work at any moment. The usual latency is measured under the same conditions, before the first pause.

use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::choreography::Choreography;
use super::job::{self, Child};
use super::kind::Kind;
use super::latency::STEADY_RATE;
use super::load::{Generator, Pace, Step};
use crate::orders::Workload;
use crate::report::{Report, Series};

const SYSTEMS: [Kind; 3] = [Kind::Mesh, Kind::TypescriptSteps, Kind::PythonSteps];
const STEADY: Step = Step { pace: Pace::PerSecond(STEADY_RATE as f64), seconds: 5.0 };
/// The step ends before a second saga is due.
const ONE_SAGA: Step = Step { pace: Pace::PerSecond(1.0), seconds: 0.5 };
/// The time allowed for each run, in addition to its pause.
const SLACK: Duration = Duration::from_secs(240);

/// The flags of `idle`.
#[derive(Debug, Clone, PartialEq, clap::Args)]
pub(crate) struct Idle {
    /// Seconds without a request before each measured saga
    #[arg(long, default_value_t = 60)]
    seconds: u16,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

/// The part of the benchmark that runs in a network namespace.
#[derive(Debug, Serialize, Deserialize)]
struct Pauses {
    count: usize,
    length: Duration,
}

/// The latencies of one system, in milliseconds.
#[derive(Debug, Serialize, Deserialize)]
struct Latencies {
    usual: f64,
    after_pauses: Vec<f64>,
}

impl Idle {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        super::prepare(&SYSTEMS, !self.no_build).await?;
        report.section(&format!("Idle: one saga after {} s without a request", self.seconds));
        let length = Duration::from_secs(self.seconds.into());
        let timeout = (length + SLACK) * u32::try_from(runs)?;
        let measured: Vec<Latencies> =
            job::run_isolated("pauses", &Pauses { count: runs, length }, &[], timeout).await?;
        for (system, Latencies { usual, after_pauses }) in SYSTEMS.into_iter().zip(measured) {
            let name = system.name();
            let usual = Series::of(format!("{name}: p50 at {STEADY_RATE}/s, ms"), vec![usual; runs]);
            let first = Series::of(format!("{name}: first saga, ms"), after_pauses);
            report.series(&usual);
            report.series(&first);
            report.ratio(&format!("{name}: first saga / p50"), &first, &usual);
        }
        Ok(())
    }
}

impl Pauses {
    /// Returns the latencies in the order of [`SYSTEMS`].
    async fn run(&self) -> anyhow::Result<Vec<Latencies>> {
        let meshes =
            try_join_all(SYSTEMS.map(|system| Choreography::start(system, Workload::SPREAD, false, None))).await?;
        self.measure(&meshes).await.with_context(|| meshes.iter().map(Choreography::logs).collect::<String>())
    }

    async fn measure(&self, meshes: &[Choreography]) -> anyhow::Result<Vec<Latencies>> {
        let mut generators = try_join_all(meshes.iter().map(|mesh| Generator::new(mesh, Workload::SPREAD))).await?;
        let mut measured = Vec::new();
        for (generator, system) in generators.iter_mut().zip(SYSTEMS) {
            generator.run(Step::warm_up(system.warm_up_seconds())).await?;
            measured.push(Latencies { usual: generator.run(STEADY).await?.latency.p50, after_pauses: Vec::new() });
        }
        for _ in 0..self.count {
            tokio::time::sleep(self.length).await;
            for (generator, latencies) in generators.iter_mut().zip(&mut measured) {
                latencies.after_pauses.push(generator.run(ONE_SAGA).await?.latency.p50);
            }
        }
        for (generator, mesh) in generators.iter().zip(meshes) {
            mesh.verify(generator.check_books().await?).await?;
        }
        Ok(measured)
    }
}

pub(crate) async fn run_child(child: &Child) -> anyhow::Result<()> {
    child.run(async |pauses: Pauses| pauses.run().await).await
}
