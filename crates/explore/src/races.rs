//! `--races`: overlaps the transactions of two steps of one service, and compares the result with those of running them in turn.
//!
//! [`pairs`] chooses the steps, of two flows or of a flow and its [`copy`]. A [`heat`] runs one pair in all ways, for which the [`gate`]
//! holds a transaction in the database. A step also meets its copy where little is left of what they use up; see [`scarcity`].

mod copy;
mod gate;
mod heat;
mod pairs;
mod scarcity;

use std::collections::{BTreeMap, BTreeSet};

use cli_base::output::Progress;
use replay::protocol::Request;
use sandbox::rows::{Reader, Unstable};

use crate::database::Snapshot;
use crate::explorer::{Plan, Planned};
use crate::flow::Explored;
use crate::report::{Race, Races};
use crate::runner::{Runner, Task};
use copy::Renaming;
use heat::{Finding, Heat};
use pairs::{Pair, Rival};

/// A service's tables, and their values that differ in every run.
struct Tables {
    reader: Reader,
    unstable: Unstable,
}

struct Racer<'a> {
    runner: &'a mut Runner,
    tables: BTreeMap<String, Tables>,
    /// The behaviours that have met their copy at the limit.
    exhausted: BTreeSet<String>,
    /// The handlers that need no further race: they have failed one, or cannot be overlapped.
    settled: BTreeSet<BTreeSet<String>>,
    report: Races,
}

/// Races the steps of explored flows, running up to `budget` steps for each flow.
pub(crate) async fn race(runner: &mut Runner, flows: &[Explored], budget: u64) -> anyhow::Result<Races> {
    let mut tables = BTreeMap::new();
    for (service, database) in &mut runner.databases {
        gate::install(&mut database.connection).await?;
        let reader = Reader::new(&mut database.connection).await?;
        tables.insert(service.clone(), Tables { reader, unstable: Unstable::default() });
    }
    runner.steps_run = 0;
    let report = Races { pairs: tables.keys().map(|service| (service.clone(), 0)).collect(), ..Races::default() };
    let pairs = pairs::of(flows, &runner.services);
    let mut racer = Racer { runner, tables, exhausted: BTreeSet::new(), settled: BTreeSet::new(), report };
    let mut progress = Progress::new("racing", pairs.len() as u64);
    for (pair, done) in pairs.iter().zip(1..) {
        if racer.runner.steps_run >= budget.saturating_mul(flows.len() as u64) {
            racer.report.cut_short.insert("--budget ended the races".to_owned());
            break;
        }
        racer.race(pair).await?;
        progress.at(done);
    }
    if flows.iter().any(|flow| !flow.report.gaps().is_empty()) {
        racer.report.cut_short.insert("only the steps that were reached have raced".to_owned());
    }
    Ok(Races { steps_run: racer.runner.steps_run, ..racer.report })
}

impl Racer<'_> {
    async fn race(&mut self, pair: &Pair<'_>) -> anyhow::Result<()> {
        let handlers =
            BTreeSet::from(pair.sides.each_ref().map(|it| format!("{}/{}", pair.service(), it.step.task.name)));
        if self.settled.contains(&handlers) {
            return Ok(());
        }
        let Some((from, tasks)) = self.arrange(pair).await? else {
            self.report.pairs_out_of_reach += 1;
            return Ok(());
        };
        if !pairs::can_overlap(&tasks, &self.runner.services) {
            return Ok(());
        }
        let (mut result, mut after_copies) = (self.heat(pair, &from, &tasks).await?, 0);
        if matches!(result, Finding::Passed)
            && pair.is_symmetric()
            && self.exhausted.insert(format!("{:?} {}", pair.rival, Plan::behaviour(pair.sides[0].step)))
            && let Some((from, copies)) = scarcity::last_item(self.runner, pair, &from, &tasks[0]).await?
        {
            (result, after_copies) = (self.heat(pair, &from, &tasks).await?, copies);
        }
        let names = Vec::from_iter(handlers.iter().map(String::as_str)).join(" and ");
        match result {
            Finding::Passed => {}
            // A copy keeps the values that may be shared, and a column may have to be unique in one of them.
            Finding::FailsInTurn(why) if pair.rival == Rival::Copy && after_copies == 0 => {
                let note =
                    format!("a copy fails in {names} even without an overlap, so only a second flow can race there");
                if !self.report.cut_short.iter().any(|known| known.starts_with(&note)) {
                    self.report.cut_short.insert(format!("{note}: {why}"));
                }
            }
            Finding::FailsInTurn(_) => {}
            Finding::NotConcurrent => {
                self.report.cut_short.insert(format!("{names} did not overlap: the program takes one step at a time"));
                self.settled.insert(handlers);
                return Ok(());
            }
            Finding::Failed(race) => {
                self.report.failed.push(Race { after_copies, ..*race });
                self.settled.insert(handlers);
            }
        }
        *self.report.pairs.entry(pair.service().to_owned()).or_default() += 1;
        Ok(())
    }

    async fn heat(&mut self, pair: &Pair<'_>, from: &Snapshot, tasks: &[Task; 2]) -> anyhow::Result<Finding> {
        let Some(Tables { reader, unstable }) = self.tables.get_mut(pair.service()) else { return Ok(Finding::Passed) };
        Heat::new(self.runner, (reader, unstable), from, tasks).run(pair).await
    }

    /// Takes both flows to their steps. None if one does not get there after the other.
    async fn arrange(&mut self, pair: &Pair<'_>) -> anyhow::Result<Option<(Snapshot, [Task; 2])>> {
        let (service, [first, second]) = (pair.service(), &pair.sides);
        let mut renamings = [Renaming::none(&first.flow.flow), pair.renaming(1)];
        let mut snapshot = first.flow.start[service].clone();
        if let Some(state) = renamings[1].state(service).filter(|_| matches!(pair.rival, Rival::Copy | Rival::Other)) {
            self.runner.database(service)?.restore(&snapshot).await?;
            // A service may refuse rows that it has already, and the step then finds those.
            self.runner.mesh.send(service, Request::Import(state)).await?;
            snapshot = self.runner.database(service)?.save_start().await?;
        }
        for (side, renaming) in pair.sides.iter().zip(&mut renamings) {
            let Some(next) = advance(self.runner, &snapshot, side.before, renaming).await? else { return Ok(None) };
            snapshot = next;
        }
        Ok(Some((snapshot, [renamings[0].task(&first.step.task), renamings[1].task(&second.step.task)])))
    }
}

/// Runs steps in turn. None if one goes otherwise than it did in its flow alone.
async fn advance(
    runner: &mut Runner,
    from: &Snapshot,
    steps: &[Planned],
    renaming: &mut Renaming<'_>,
) -> anyhow::Result<Option<Snapshot>> {
    let mut snapshot = from.clone();
    for planned in steps {
        let Ok(ran) = runner.run(&snapshot, &renaming.task(&planned.task)).await? else { return Ok(None) };
        if !scarcity::goes_as(planned, &ran) {
            return Ok(None);
        }
        renaming.learn(&planned.published, &ran.events.published);
        snapshot = ran.snapshot;
    }
    Ok(Some(snapshot))
}
