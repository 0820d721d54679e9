//! `--races`: lets whole flows compete in a [`contest`]. Then overlaps the transactions of two steps of one service, and compares
//! the result with those of running them in turn.
//!
//! [`pairs`] chooses the steps, from two flows or from a flow and its [`copy`], and [`setup`] takes the database to the state before
//! them. A [`trial`] overlaps them at each point that can matter, while the [`gate`] holds the first transaction. If the result is
//! that of neither serial order, [`results`] names the fault for the report. A step also meets its copy where little is left of
//! what they both use up; see [`scarcity`].

mod contest;
mod copy;
mod counters;
mod gate;
mod pairs;
mod results;
mod scarcity;
mod setup;
mod trial;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use sandbox::rows::{Reader, Unstable};

use crate::checks::Checks;
use crate::explorer::Plan;
use crate::flow::Explored;
use crate::progress::Status;
use crate::report::races::Races;
use crate::runner::Runner;
use pairs::{Pair, Rival};
use setup::{Setup, SetupCache};
use trial::{Finding, Trial};

/// The tables of one service, as the races read them.
struct Tables {
    reader: Reader,
    /// The values that differ in every run, as far as the races have shown them.
    unstable: Unstable,
}

struct Racer<'a> {
    runner: &'a mut Runner,
    report: &'a mut Races,
    tables: BTreeMap<String, Tables>,
    setups: SetupCache,
    /// The behaviours whose limit has been looked for. That takes many steps, so it is done once.
    searched_for_limit: BTreeSet<(Rival, String)>,
    /// The handlers that need no further race, because they have failed one or cannot be overlapped.
    settled_handlers: BTreeSet<String>,
}

/// Races explored flows and then their steps. Each of the two parts runs up to `budget` steps for each flow.
///
/// `report` is current after each pair, so that it survives an interrupt, which drops this future.
pub(crate) async fn race(
    runner: &mut Runner,
    checks: &Checks,
    flows: &[Explored],
    budget: u64,
    status: &Status,
    report: &mut Races,
) -> anyhow::Result<()> {
    if flows.iter().any(|flow| !flow.report.gaps().is_empty()) {
        report.cut_short.insert("only the steps that were reached have raced".to_owned());
    }
    let pairs = pairs::choose(flows, &runner.services);
    let steps_max = budget.saturating_mul(flows.len() as u64);
    // The contest comes before the gate is installed, which slows every step.
    contest::compete(runner, checks, flows, steps_max, report).await?;
    let mut racer = Racer::new(runner, report).await?;
    for (index, pair) in pairs.iter().enumerate() {
        if racer.runner.steps_run >= steps_max {
            racer.report.cut_short.insert("--budget ended the races".to_owned());
            break;
        }
        if status.is_interrupted() {
            break;
        }
        status.set(format!("racing: pair {} of {}", index + 1, pairs.len()));
        racer.race(pair).await?;
        racer.report.steps_run = racer.runner.steps_run;
    }
    Ok(())
}

impl<'a> Racer<'a> {
    /// Installs the gate in the database of each service.
    async fn new(runner: &'a mut Runner, report: &'a mut Races) -> anyhow::Result<Self> {
        let services: Vec<String> = runner.services.keys().cloned().collect();
        let mut tables = BTreeMap::new();
        for service in services {
            let connection = &mut runner.database(&service)?.connection;
            gate::install(connection).await.with_context(|| format!("cannot prepare the database of {service}"))?;
            let reader = Reader::new(connection).await?;
            report.pairs.insert(service.clone(), 0);
            tables.insert(service, Tables { reader, unstable: Unstable::default() });
        }
        runner.steps_run = 0;
        Ok(Self {
            runner,
            report,
            tables,
            setups: SetupCache::default(),
            searched_for_limit: BTreeSet::new(),
            settled_handlers: BTreeSet::new(),
        })
    }

    async fn race(&mut self, pair: &Pair<'_>) -> anyhow::Result<()> {
        if self.settled_handlers.contains(&pair.handlers()) {
            return Ok(());
        }
        let Some(mut setup) = self.setups.prepare(self.runner, pair).await? else {
            self.report.pairs_out_of_reach += 1;
            return Ok(());
        };
        if !pairs::can_overlap(&setup.tasks[0], &setup.tasks[1], &self.runner.services) {
            return Ok(());
        }
        let tables = self.tables.get_mut(pair.service()).context("the service has no database")?;
        let mut finding = Trial::new(self.runner, tables, pair, &setup).run().await?;
        if matches!(finding, Finding::Passed)
            && pair.is_symmetric()
            && self.searched_for_limit.insert((pair.rival, Plan::behaviour(pair.sides[0].step)))
            && let Some(at_limit) = scarcity::find_last_item(self.runner, &tables.reader, pair, &setup).await?
        {
            setup = at_limit;
            finding = Trial::new(self.runner, tables, pair, &setup).run().await?;
        }
        self.record(pair, &setup, finding);
        Ok(())
    }

    fn record(&mut self, pair: &Pair<'_>, setup: &Setup, finding: Finding) {
        let handlers = pair.handlers();
        let is_reported = self.report.flows.failed.iter().any(|anomaly| anomaly.found.subject == handlers);
        match finding {
            // A copy keeps the values that may be shared, and a column may have to be unique in one of them.
            Finding::FailsInTurn(error) if pair.rival == Rival::Copy && setup.further_copies == 0 && !is_reported => {
                let note =
                    format!("a copy fails in {handlers} even without an overlap, so only a second flow can race there");
                if !self.report.cut_short.iter().any(|known| known.starts_with(&note)) {
                    self.report.cut_short.insert(format!("{note}: {error}"));
                }
            }
            Finding::Passed | Finding::FailsInTurn(_) => {}
            Finding::NotConcurrent => {
                let note = format!("{handlers} did not overlap: the program takes one step at a time");
                self.report.cut_short.insert(note);
                self.settled_handlers.insert(handlers);
                return;
            }
            Finding::Failed(race) => {
                self.report.failed.push(*race);
                self.settled_handlers.insert(handlers);
            }
        }
        *self.report.pairs.entry(pair.service().to_owned()).or_default() += 1;
    }
}
