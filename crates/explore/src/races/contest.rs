//! Lets two whole flows compete for the rows that they share. A saga has no isolation, so the other flow can come between any two
//! of its steps.
//!
//! Each flow follows one of its courses in a [`play`]. A [`duel`] runs two flows in turn, which shows the tables that they share,
//! and then interleaves them. [`faults`] judges each interleaving, and [`saved`] writes it down. The flows also meet at their
//! [`limits`], where one item is left.

mod duel;
mod faults;
mod limits;
mod play;
mod saved;
mod stage;

use std::collections::BTreeSet;

use super::setup::import_beside;
use crate::checks::Checks;
use crate::explorer::{Plan, Planned};
use crate::flow::Explored;
use crate::report::races::Races;
use crate::run::Named;
use crate::runner::{Runner, Snapshots};
use duel::Duel;
use play::Player;
use stage::Stage;

/// How often a flow is held before its end, while the other one runs.
const HOLDS_MAX: usize = 2;
/// The number of the copy that competes with a flow. The races of steps use the lower numbers, and [`limits`] the higher ones.
const RIVAL: u32 = 30;

/// The databases on which two flows begin.
#[derive(Clone)]
struct Scene {
    databases: Snapshots,
    /// How many copies of the flow have come before.
    further_copies: u64,
    /// The capacity that was lowered instead, with its new value.
    lowered: Option<String>,
}

/// A course of a flow, with the scenes in which it competes. The first is the flow's own start.
struct Entrant<'a> {
    flow: &'a Explored,
    course: &'a [Planned],
    scenes: Vec<Scene>,
}

/// Equal for courses that run the same code, as far as it matters.
type Likeness = BTreeSet<String>;

struct Contest<'a> {
    stage: Stage<'a>,
    report: &'a mut Races,
    /// The tables that any two flows were seen to share, each with its service.
    shared: BTreeSet<(String, String)>,
}

/// Lets each course of the flows compete with its copy, and then with the other courses. `report` is current after each pair.
pub(super) async fn compete(
    runner: &mut Runner,
    checks: &Checks,
    flows: &[Explored],
    steps_max: u64,
    report: &mut Races,
) -> anyhow::Result<()> {
    runner.steps_run = 0;
    // After the last hold, one flow runs to its end, and the other takes over once more.
    report.flows.switches_max = HOLDS_MAX + 1;
    let mut contest = Contest { stage: Stage::new(runner, checks, steps_max), report, shared: BTreeSet::new() };
    let mut entrants = Vec::new();
    let mut met_copy = BTreeSet::new();
    for flow in flows {
        for course in &flow.plans.courses {
            let scenes = vec![Scene { databases: flow.start.clone(), further_copies: 0, lowered: None }];
            let mut entrant = Entrant { flow, course, scenes };
            if !met_copy.contains(&entrant.behaviours()) && contest.meet_copy(&mut entrant).await? {
                met_copy.insert(entrant.behaviours());
            }
            entrants.push(entrant);
        }
    }
    contest.meet_others(&entrants, &met_copy).await?;
    if contest.stage.runner.steps_run >= steps_max {
        contest.report.cut_short.insert("--budget ended the races".to_owned());
    }
    Ok(())
}

impl Scene {
    fn is_at_limit(&self) -> bool {
        self.further_copies > 0 || self.lowered.is_some()
    }
}

impl Entrant<'_> {
    fn behaviours(&self) -> Likeness {
        self.course.iter().map(|step| Plan::behaviour(step)).collect()
    }
}

impl Contest<'_> {
    /// Also adds the scenes in which one item is left. Returns whether the two have shared rows.
    async fn meet_copy(&mut self, entrant: &mut Entrant<'_>) -> anyhow::Result<bool> {
        let mut events = entrant.course.iter().flat_map(|step| &step.published);
        // A flow that gives everything back never gets to a limit.
        if !events.any(|event| self.stage.checks.roles.setbacks.contains(&Named::of(event).name)) {
            entrant.scenes.extend(limits::find(&mut self.stage, entrant.flow, entrant.course).await?);
        }
        let mut has_competed = false;
        for scene in &entrant.scenes {
            has_competed |= self.meet(entrant, entrant, scene).await?;
        }
        Ok(has_competed)
    }

    /// Of the pairs that do the same to shared tables, the first that competes stands for all.
    async fn meet_others(&mut self, entrants: &[Entrant<'_>], met_copy: &BTreeSet<Likeness>) -> anyhow::Result<()> {
        let likenesses = Vec::from_iter(entrants.iter().map(|entrant| self.shared_writes(entrant)));
        let mut met = BTreeSet::new();
        for (first, first_likeness) in entrants.iter().zip(&likenesses) {
            for (second, second_likeness) in entrants.iter().zip(&likenesses) {
                let is_like_copy = first_likeness == second_likeness && met_copy.contains(&first.behaviours());
                if is_like_copy || std::ptr::eq(first, second) || !self.may_share(first, second) {
                    continue;
                }
                for scene in &first.scenes {
                    let pair =
                        (BTreeSet::from([first_likeness, second_likeness]), scene.further_copies, &scene.lowered);
                    if !met.contains(&pair) && self.meet(first, second, scene).await? {
                        met.insert(pair);
                    }
                }
            }
        }
        Ok(())
    }

    /// The behaviours of the first step of a course, and of those that write a shared table.
    fn shared_writes(&self, entrant: &Entrant<'_>) -> Likeness {
        let writers = entrant.course.iter().filter(|step| self.shared.iter().any(|table| writes(step, table)));
        entrant.course.first().into_iter().chain(writers).map(|step| Plan::behaviour(step)).collect()
    }

    fn may_share(&self, first: &Entrant<'_>, second: &Entrant<'_>) -> bool {
        let is_written_by = |entrant: &Entrant<'_>, table| entrant.course.iter().any(|step| writes(step, table));
        self.shared.iter().any(|table| is_written_by(first, table) && is_written_by(second, table))
    }

    /// Interleaves two courses. If both are of one flow, a copy takes the second. Returns whether they have shared rows.
    async fn meet(&mut self, first: &Entrant<'_>, second: &Entrant<'_>, scene: &Scene) -> anyhow::Result<bool> {
        if self.stage.must_stop() {
            return Ok(false);
        }
        self.stage.runner.status.set(format!("racing: pair {} of whole flows", self.report.flows.pairs + 1));
        let copy = (first.flow.flow.id == second.flow.flow.id).then_some(RIVAL);
        let players = [Player::new(first.flow, first.course, None), Player::new(second.flow, second.course, copy)];
        let mut scene = scene.clone();
        // At a limit, the captured rows of the second flow would fill the stock again.
        if !scene.is_at_limit() {
            for (service, snapshot) in &mut scene.databases {
                *snapshot = import_beside(self.stage.runner, service, snapshot, &players[1].renaming).await?;
            }
        }
        let report = &mut self.report.flows;
        let mut duel = Duel::in_turn(&mut self.stage, &scene, players).await?;
        let sharing = duel.find_shared_tables(&mut self.stage, report).await?;
        self.shared.extend(sharing);
        let has_competed = duel.interleave(&mut self.stage, report).await?;
        report.steps_run = self.stage.runner.steps_run;
        Ok(has_competed)
    }
}

fn writes(step: &Planned, (service, table): &(String, String)) -> bool {
    step.task.service == *service && step.changed.contains(table)
}
