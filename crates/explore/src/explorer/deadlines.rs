//! Finds the deadlines that still have an effect after their wait has ended.
//!
//! A deadline can be late in two ways. It is still scheduled at a standstill, which [`schedules`](crate::schedules) judges. Or it fell
//! due just before the step that ends its wait, so that a cancellation no longer stops it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use flows::graph::{Reactions, reachable};

use super::standstills::{Node, Point, Standstills};
use super::waits::{Stalls, remedy};
use super::{Explorer, Halt};
use crate::checklist::{Check, Coverage};
use crate::finding::Finding;
use crate::run::{Named, Trigger};
use crate::schedules::Pending;
use crate::search::{Choice, System};
use crate::settings::{FILE, declaration};
use crate::stalls;
use crate::steps::{Action, Step};

/// A step that ends the wait of a deadline: it cancels it, or has an event that `explore.json` lists for it.
struct Answer {
    deadline: Named,
    /// The step in which the deadline falls due.
    fire: Step,
    before: Halt,
    choice: Choice<Step>,
    published: Vec<Named>,
    /// The event by which the report names the step.
    event: Named,
    /// Whether the flow goes on. An end cancels all of a saga's deadlines, and so does not show what each waits for.
    leaves_flow_open: bool,
}

/// The effect of a late deadline.
struct Effect {
    text: String,
    /// Whether it sets the flow back, ends it, or changes a row without an event. Any other event may be one that its subscribers ignore.
    is_harmful: bool,
}

/// One finding for each type of event: the first certain one, or else the doubt about the furthest point of the flow.
#[derive(Default)]
struct Findings(BTreeMap<String, Finding>);

impl Findings {
    fn is_settled(&self, deadline: &Named) -> bool {
        self.0.get(&deadline.name).is_some_and(|finding| finding.is_certain)
    }

    fn add(&mut self, deadline: &Named, finding: Finding) {
        if !self.is_settled(deadline) {
            self.0.insert(deadline.name.clone(), finding);
        }
    }
}

impl Explorer<'_> {
    pub(crate) async fn find_late_deadlines(
        &mut self,
        standstills: &Standstills,
        stalls: &Stalls,
        coverage: &mut Coverage,
    ) -> anyhow::Result<Vec<Finding>> {
        if self.reached.scheduled.is_subset(&self.checks.roles.recurring) {
            return Ok(Vec::new());
        }
        coverage.made(Check::Deadlines);
        let mut seen = HashSet::new();
        let mut answers = Vec::from_iter(standstills.nodes.iter().flat_map(|node| self.answers_before(&node.point)));
        answers.retain(|it| seen.insert((it.before.state.services[it.fire.service], it.fire, it.choice)));
        let mut cancelled_by = Reactions::new();
        for answer in answers.iter().filter(|answer| answer.leaves_flow_open) {
            cancelled_by.entry(answer.deadline.name.clone()).or_default().insert(answer.event.name.clone());
        }
        let mut findings = Findings::default();
        for (node, is_healthy) in standstills.nodes.iter().zip(&stalls.is_healthy) {
            self.judge_scheduled(node, *is_healthy, &cancelled_by, &mut findings).await?;
        }
        for answer in &answers {
            if !findings.is_settled(&answer.deadline)
                && let Some(finding) = self.judge_in_flight(answer).await?
            {
                findings.add(&answer.deadline, finding);
            }
        }
        // A deadline rightly ends a flow that has stalled.
        Ok(findings.0.into_values().filter(|finding| finding.is_certain || stalls.failure.is_none()).collect())
    }

    fn is_checked_deadline(&self, event: &Named) -> bool {
        !self.checks.roles.recurring.contains(&event.name) && !self.may_come_late(&event.name)
    }

    /// Judges the deadlines that are still scheduled at a standstill.
    async fn judge_scheduled(
        &mut self,
        Node { point, sequels, .. }: &Node,
        is_healthy: bool,
        cancelled_by: &Reactions,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let checks = self.checks;
        let run = &point.run;
        let is_whole = !stalls::depends_on_absent_service(&checks.judge.catalogue, &self.executor.runner.services, run);
        for waiting in &run.waiting {
            let deadline = &waiting.event;
            if !self.is_checked_deadline(deadline) || findings.is_settled(deadline) {
                continue;
            }
            let consequences = reachable(&self.reached.reactions, [deadline.name.as_str()]);
            let gives_up = consequences.iter().any(|event| checks.roles.setbacks.contains(*event));
            let pending = Pending { roles: &checks.roles, run, waiting };
            let declared = checks.deadlines.get(&deadline.name);
            let end = pending.end_of_wait(declared, gives_up, is_healthy && is_whole);
            let possible_end = pending.possible_end(cancelled_by.get(&deadline.name), gives_up || is_healthy);
            let Some(event) = end.or(possible_end.filter(|_| is_whole && declared.is_none())) else { continue };
            for sequel in sequels.iter().filter(|sequel| fires(sequel, point, deadline)) {
                let Some(Effect { text, .. }) = self.effect_of(&sequel.halt, run.moves.len()).await? else { continue };
                let finding = if end.is_some() {
                    let problem = format!(
                        "{} fires after {} has ended its wait, and still {text}",
                        deadline.shown(),
                        event.shown()
                    );
                    self.finding_at(Check::Deadlines, problem, remedy(&deadline.name), &sequel.halt)
                } else {
                    self.unknown_wait(deadline, event, &text, &sequel.halt)
                };
                findings.add(deadline, finding);
            }
        }
        Ok(())
    }

    /// The steps on the way to a standstill that end the wait of a deadline.
    fn answers_before(&self, Point { halt, run }: &Point) -> Vec<Answer> {
        let roles = &self.checks.roles;
        let named = |event: usize| Named::of(&self.executor.steps.events[event]);
        let halts = self.halts_along(&halt.path);
        let mut answers = Vec::new();
        for (at, step) in run.moves.iter().enumerate().filter(|(_, step)| !matches!(step.trigger, Trigger::Due(_))) {
            for (service, number) in self.scheduled(&halts[at].state).filter(|(service, _)| *service == step.service) {
                let deadline = named(number);
                let events = || step.published.iter().chain(step.consumed());
                let listed = self.checks.deadlines.get(&deadline.name);
                let declared =
                    events().find(|it| it.covers(&deadline) && listed.is_some_and(|all| all.contains(&it.name)));
                let is_cancelled = self.scheduled(&halts[at + 1].state).all(|(_, other)| named(other) != deadline);
                // After a failure, the deadline may be what undoes a step.
                let is_set_back = run.published().any(|it| it.covers(&deadline) && roles.setbacks.contains(&it.name));
                let declared = declared.filter(|event| !is_set_back || roles.setbacks.contains(&event.name));
                let event = declared.or(events().next().filter(|_| is_cancelled && !is_set_back));
                let Some(event) = event.filter(|_| self.is_checked_deadline(&deadline)) else {
                    continue;
                };
                let mut so_far = run.moves[..=at].iter().flat_map(|step| &step.published);
                answers.push(Answer {
                    fire: Step { action: Action::Fire { event: number }, service },
                    before: halts[at].clone(),
                    choice: halt.path[at],
                    published: step.published.clone(),
                    event: event.clone(),
                    leaves_flow_open: !so_far.any(|event| roles.ends.contains(&event.name)),
                    deadline,
                });
            }
        }
        answers
    }

    /// Judges a deadline that falls due just before its answer, and is delivered after it.
    async fn judge_in_flight(&mut self, answer: &Answer) -> anyhow::Result<Option<Finding>> {
        let Answer { deadline, event, .. } = answer;
        let fired_at = answer.before.path.len();
        let Some(answered) = self.answer_after_firing(answer).await? else { return Ok(None) };
        let mut late = answered.clone();
        let Some(effect) = self.deliver_deadline(&mut late, fired_at).await? else { return Ok(None) };
        // The handler has overwritten the answer if both write one table. Otherwise it may learn of the answer only from an event that
        // is still on its way, and is at fault only if it acts even after that.
        let of_answer = self.tables_written(&late, fired_at + 1..answered.path.len());
        if of_answer.is_disjoint(&self.tables_written(&late, self.consequences(&late, fired_at).0))
            && !self.acts_when_delivered_last(answered, fired_at).await?
        {
            return Ok(None);
        }
        let listed = self.checks.deadlines.get(&deadline.name);
        if !effect.is_harmful && !listed.is_some_and(|events| events.contains(&event.name)) {
            return Ok(listed.is_none().then(|| self.unknown_wait(deadline, event, &effect.text, &late)));
        }
        let problem = format!(
            "{} is on its way when {} ends its wait, and still {}",
            deadline.shown(),
            event.shown(),
            effect.text
        );
        Ok(Some(self.finding_at(Check::Deadlines, problem, remedy(&deadline.name), &late)))
    }

    /// Lets the deadline fall due, and its service handle the answer. None if the service then treats the answer as too late.
    async fn answer_after_firing(&mut self, answer: &Answer) -> anyhow::Result<Option<Halt>> {
        let mut halt = answer.before.clone();
        for choice in [(answer.fire, 0), answer.choice] {
            if !self.steps(&halt.state).contains(&choice.0) || !self.advance(&mut halt, choice).await? {
                return Ok(None);
            }
        }
        let goes_alike = self.point(halt.clone()).run.moves.last().is_some_and(|it| it.published == answer.published);
        let (step, _) = answer.choice;
        let other_subscriber = |this: &Self, halt: &Halt| {
            let steps = &this.executor.steps;
            this.next_delivery(halt, |it| it.service == step.service && steps.consumed(*it) == steps.consumed(step))
        };
        Ok((goes_alike && self.deliver(&mut halt, other_subscriber).await?).then_some(halt))
    }

    /// Delivers a deadline and all that follows from it, with only those other events that have to come first.
    async fn deliver_deadline(&mut self, halt: &mut Halt, fired_at: usize) -> anyhow::Result<Option<Effect>> {
        let pick = |this: &Self, halt: &Halt| {
            let (_, open) = this.consequences(halt, fired_at);
            let in_the_way = || this.next_delivery(halt, |step| open.iter().any(|it| it.service == step.service));
            this.next_delivery(halt, |step| open.contains(step)).or_else(in_the_way)
        };
        // Its effect so far also counts if a later delivery fails, or lacks the result of a call.
        self.deliver(halt, pick).await?;
        self.effect_of(halt, fired_at).await
    }

    /// Holds a deadline back until all else is handled, even against `mesh.key_order`. That interleaving is never reported.
    async fn acts_when_delivered_last(&mut self, mut halt: Halt, fired_at: usize) -> anyhow::Result<bool> {
        let (_, held) = self.consequences(&halt, fired_at);
        let is_other = |step: &Step| !held.contains(step);
        let pick = |this: &Self, halt: &Halt| {
            this.next_delivery(halt, is_other).or_else(|| halt.state.pending.iter().copied().find(is_other))
        };
        Ok(self.deliver(&mut halt, pick).await? && self.deliver_deadline(&mut halt, fired_at).await?.is_some())
    }

    /// The deliveries that follow from one step of a path: the positions of those that are made, and those that are open.
    fn consequences(&self, halt: &Halt, cause_at: usize) -> (Vec<usize>, BTreeSet<Step>) {
        let transitions = self.along(&halt.path);
        let mut open = BTreeSet::from_iter(transitions[cause_at].deliveries.iter().copied());
        let mut made = Vec::new();
        for (at, (step, _)) in halt.path.iter().enumerate().skip(cause_at) {
            if open.remove(step) {
                made.push(at);
                open.extend(&transitions[at].deliveries);
            }
        }
        (made, open)
    }

    /// The services' own tables and saga states that these steps of a path have written, each with its service.
    fn tables_written(&self, halt: &Halt, positions: impl IntoIterator<Item = usize>) -> BTreeSet<(String, String)> {
        let transitions = self.along(&halt.path);
        let outcomes = positions.into_iter().filter_map(|at| transitions[at].outcome.as_ref());
        let tables = outcomes.flat_map(|it| it.changed.iter().map(|table| (it.task.service.clone(), table.clone())));
        tables.filter(|(_, table)| table == "mesh.saga_state" || !table.starts_with("mesh.")).collect()
    }

    /// The effect of the deadline that fell due at this position, unless it has none or that is expected after an end.
    async fn effect_of(&mut self, halt: &Halt, fired_at: usize) -> anyhow::Result<Option<Effect>> {
        let roles = &self.checks.roles;
        let (made, _) = self.consequences(halt, fired_at);
        let run = self.point(halt.clone()).run;
        let published = Vec::from_iter(made.iter().flat_map(|at| &run.moves[*at].published));
        if let Some(first) = published.first() {
            let is_harmful =
                published.iter().any(|it| roles.setbacks.contains(&it.name) || roles.ends.contains(&it.name));
            let effect = Effect { text: format!("leads to {}", first.shown()), is_harmful };
            return Ok((!roles.after_end.contains(&first.name)).then_some(effect));
        }
        let halts = self.halts_along(&halt.path);
        for at in made {
            if let Some(table) = self.changed_table(&halts[at], &halts[at + 1]).await? {
                return Ok(Some(Effect { text: format!("changes {table}"), is_harmful: true }));
            }
        }
        Ok(None)
    }

    fn unknown_wait(&self, deadline: &Named, event: &Named, effect: &str, halt: &Halt) -> Finding {
        let line = |events: &[&str]| declaration("deadlines", &deadline.name, events);
        let problem = format!(
            "cannot tell whether {} ends the wait of {}, which then still {effect}",
            event.shown(),
            deadline.shown()
        );
        let remedy = format!(
            "if it does, add {} to {FILE}; otherwise list the events that do, or none: {}",
            line(&[&event.name]),
            line(&[])
        );
        Finding { is_certain: false, ..self.finding_at(Check::Deadlines, problem, remedy, halt) }
    }
}

/// Whether a sequel of a standstill begins with this scheduled event.
fn fires(sequel: &Point, point: &Point, event: &Named) -> bool {
    let first = sequel.run.since(&point.run).first();
    first.is_some_and(|step| matches!(step.trigger, Trigger::Due(_)) && step.published.contains(event))
}
