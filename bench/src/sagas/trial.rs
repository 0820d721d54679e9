//! Runs one system under a series of loads.

use std::time::{Duration, Instant};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::age::{Age, Upkeep};
use super::choreography::Choreography;
use super::job::{self, Child};
use super::kind::Kind;
use super::load::{Generator, Pace, Step};
use super::orchestrator::Orchestrator;
use super::packages::Packages;
use super::phase::Phase;
use super::statements;
use super::system::System;
use crate::orders::Workload;

/// The time allowed for starting, draining and checking, in addition to the load.
const SLACK: Duration = Duration::from_secs(240);
/// The same for a trial that first writes a history.
const AGED_SLACK: Duration = Duration::from_secs(900);
/// The pause before a steady phase, in which a system finishes the upkeep that the load before has caused.
const CALM: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) system: Kind,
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
    /// Empty for a mesh without a history.
    pub(super) upkeep: Upkeep,
}

impl Trial {
    /// Runs the trial in its child process, and prints each phase.
    pub(super) async fn run_isolated(&self) -> anyhow::Result<Outcome> {
        let begun = Instant::now();
        let load: f64 = self.steps.iter().chain([&self.warm_up]).map(|step| step.seconds).sum();
        let timeout = Duration::from_secs_f64(load) + if self.age.is_some() { AGED_SLACK } else { SLACK };
        let outcome: Outcome = job::run_isolated("trial", self, &[], timeout).await?;
        for (step, phase) in self.steps.iter().zip(&outcome.phases) {
            eprintln!("  {}: {phase}", step.pace);
            phase.statements.iter().for_each(|table| println!("{table}"));
        }
        eprintln!("  took {:.0} s, of which {load} s were load", begun.elapsed().as_secs_f64());
        Ok(outcome)
    }

    async fn run(&self) -> anyhow::Result<Outcome> {
        if !self.system.is_choreography() {
            let packages = self.packages.as_ref().context("the orchestrators are not installed")?;
            let orchestrator = Orchestrator::start(self.system, packages, self.workload).await?;
            return Ok(Outcome { phases: self.measure(&orchestrator).await?.0, ..Outcome::default() });
        }
        let mesh = Choreography::start(self.system, self.workload, self.statements, self.age).await?;
        let upkeep = if self.age.is_some() { Upkeep::measure(mesh.databases()).await? } else { Upkeep::default() };
        let (phases, sagas) = self.measure(&mesh).await.with_context(|| mesh.logs())?;
        mesh.verify(sagas).await?;
        Ok(Outcome { phases, upkeep })
    }

    /// Returns the phases, and the number of sagas including the warm-up.
    async fn measure<S: System>(&self, system: &S) -> anyhow::Result<(Vec<Phase>, usize)> {
        let databases = system.databases();
        let mut generator = Generator::new(system, self.workload).await?;
        generator.run(self.warm_up).await.context("in the warm-up")?;
        let mut phases = Vec::new();
        for &step in &self.steps {
            if matches!(step.pace, Pace::PerSecond(_)) {
                tokio::time::sleep(CALM).await;
            }
            if self.statements {
                statements::reset(&databases.server).await?;
            }
            let commits = databases.commits().await?;
            let mut phase = generator.run(step).await.with_context(|| format!("at {}", step.pace))?;
            phase.commits = (databases.commits().await? - commits) as f64 / phase.sagas as f64;
            if self.statements {
                phase.statements = Some(statements::table(&databases.server, phase.sagas).await?);
            }
            phases.push(phase);
        }
        Ok((phases, generator.check_books().await?))
    }
}

pub(crate) async fn run_child(child: &Child) -> anyhow::Result<()> {
    child.run(async |trial: Trial| trial.run().await).await
}
