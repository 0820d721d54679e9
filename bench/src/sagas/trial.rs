//! Runs one system under a series of loads, in a child process without network access.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use testkit::{ChildProcess, Program};

use super::age::{Age, Upkeep};
use super::books::Books;
use super::choreography::{Choreography, Health};
use super::cpu::{BUSY_LOOPS, Part};
use super::kind::Kind;
use super::load::{Generator, Step};
use super::orchestrator::Orchestrator;
use super::packages::Packages;
use super::phase::Phase;
use super::system::System;
use super::{namespace, statements};
use crate::orders::Workload;

/// The time allowed for starting, draining and checking, in addition to the load.
const SLACK: Duration = Duration::from_secs(900);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) system: Kind,
    pub(super) replicas: u16,
    pub(super) busy_loops: u16,
    pub(super) workload: Workload,
    pub(super) warm_up: Step,
    pub(super) steps: Vec<Step>,
    pub(super) statements: bool,
    /// Set only for an orchestrator.
    pub(super) packages: Option<Packages>,
    /// Set for a mesh that starts with a history.
    pub(super) age: Option<Age>,
}

/// The figures of a trial whose balances and stock were verified.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// One for each step.
    pub(super) phases: Vec<Phase>,
    /// Empty for an orchestrator.
    pub(super) health: Health,
    /// Empty for a mesh without a history.
    pub(super) upkeep: Upkeep,
}

/// The arguments of the child process.
#[derive(Debug, Clone, PartialEq, clap::Args)]
pub(crate) struct Child {
    /// The trial, as JSON
    trial: String,
    /// The file for its outcome
    outcome: PathBuf,
}

impl Child {
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        namespace::ensure_inside()?;
        let outcome = serde_json::from_str::<Trial>(&self.trial)?.run().await?;
        std::fs::write(&self.outcome, serde_json::to_vec(&outcome)?).context("cannot write the outcome")
    }
}

impl Trial {
    /// Runs the trial in its child process, and prints each phase.
    pub(super) async fn run_isolated(&self) -> anyhow::Result<Outcome> {
        let folder = testkit::scratch::dir("trial")?;
        let file = folder.path().join("outcome.json");
        let program = namespace::isolated("trial", &std::env::current_exe()?)?;
        let child = ChildProcess::spawn(program.arg("trial").arg(serde_json::to_string(self)?).arg(&file))?;
        let load: f64 = self.steps.iter().chain([&self.warm_up]).map(|step| step.seconds).sum();
        let status = child.wait_exit(Duration::from_secs_f64(load) + SLACK).await?;
        ensure!(status.success(), "the trial of {} ended with {status}:\n{}", self.system.name(), child.log_tail(80));
        let outcome: Outcome = serde_json::from_slice(&std::fs::read(&file)?)?;
        for (step, phase) in self.steps.iter().zip(&outcome.phases) {
            eprintln!("  {}: {phase}", step.pace);
            phase.statements.iter().for_each(|table| println!("{table}"));
        }
        Ok(outcome)
    }

    async fn run(&self) -> anyhow::Result<Outcome> {
        if !self.system.is_choreography() {
            let packages = self.packages.as_ref().context("the orchestrators are not installed")?;
            let orchestrator = Orchestrator::start(self.system, packages, self.workload).await?;
            return Ok(Outcome { phases: self.measure(&orchestrator).await?.0, ..Outcome::default() });
        }
        let mesh = Choreography::start(self.system, self.replicas, &self.workload, self.statements, self.age).await?;
        let upkeep = if self.age.is_some() { Upkeep::measure(mesh.databases()).await? } else { Upkeep::default() };
        let (measured, health) = (self.measure(&mesh).await, mesh.health().await);
        let (phases, sagas) = measured.with_context(|| format!("{health:?}{}", mesh.logs()))?;
        mesh.verify(sagas).await?;
        Ok(Outcome { phases, health: health?, upkeep })
    }

    /// Returns the phases, and the number of sagas including the warm-up.
    async fn measure<S: System>(&self, system: &S) -> anyhow::Result<(Vec<Phase>, usize)> {
        let spin = |_| ChildProcess::spawn(Program::new(BUSY_LOOPS, "sh").args(["-c", "while :; do :; done"]));
        let loops = (0..self.busy_loops).map(spin).collect::<Result<Vec<_>, _>>()?;
        let others = loops.iter().map(|process| Part::new(BUSY_LOOPS, process.pid())).collect();
        let (databases, mut generator) = (system.databases(), Generator::new(system, self.workload, others).await?);
        generator.run(self.warm_up, 0.0).await.context("in the warm-up")?;
        let mut phases = Vec::new();
        for &step in &self.steps {
            if self.statements {
                statements::reset(&databases.servers).await?;
            }
            let commits = databases.commits().await?;
            let mut phase = generator.run(step, best(&phases)).await.with_context(|| format!("at {}", step.pace))?;
            phase.commits = (databases.commits().await? - commits) as f64 / phase.sagas as f64;
            if self.statements {
                phase.statements = Some(statements::table(&databases.servers, phase.sagas).await?);
            }
            phases.push(phase);
        }
        Books::read(databases, system.balances()).await?.check(self.workload, &generator.confirmed)?;
        Ok((phases, generator.confirmed.len()))
    }
}

/// The highest throughput among these phases.
pub(super) fn best(phases: &[Phase]) -> f64 {
    phases.iter().map(|phase| phase.throughput).fold(0.0, f64::max)
}
