//! Applies the checks of [`stalls`] and of [renewals](crate::schedules) to the standstills of a flow.

use std::collections::BTreeSet;

use super::standstills::{Node, Point, Standstills};
use super::{End, Explorer, Halt};
use crate::checklist::{Check, Coverage};
use crate::finding::{Finding, Timeline};
use crate::run::{Named, Trigger, Waiting};
use crate::schedules::Pending;
use crate::settings::FILE;
use crate::stalls::{self, Overtaken, Reading, STALLS, Standstill};

const MARK_REST: &str = "if it waits there for someone outside, mark the event that it waits at as `rests`";

/// The stalls that the standstills of a flow show.
#[derive(Default)]
pub(crate) struct Stalls {
    /// The shortest interleaving that certainly stalls, with its problems.
    pub(crate) failure: Option<(Halt, Vec<String>)>,
    /// The shortest interleaving that probably does.
    pub(crate) suspicion: Option<Finding>,
    /// For each standstill, whether the flow may stand still there, as far as is known.
    pub(super) is_healthy: Vec<bool>,
}

impl Explorer<'_> {
    pub(crate) fn find_stalls(&self, standstills: &Standstills, coverage: &mut Coverage) -> Stalls {
        let read = Vec::from_iter(standstills.nodes.iter().map(|node| (&node.point, self.read(node))));
        let mut stalls = Stalls::default();
        let mut suspicions = Vec::new();
        let is_led_by_others = self.checks.is_led_by_others(self.captured);
        for (point, reading) in &read {
            let compare = |(other, its_reading): &(&Point, Reading)| {
                stalls::overtaken(&self.checks.roles, (&point.run, reading), (&other.run, its_reading))
            };
            let overtaken = read.iter().filter_map(compare).max_by_key(|overtaken| overtaken.is_certain);
            let may_stand_still = matches!(reading, Reading::Rests | Reading::AwaitsRenewal | Reading::Unknown);
            stalls.is_healthy.push(may_stand_still && overtaken.is_none());
            let last = point.run.published().next_back().map(Named::shown).unwrap_or_default();
            let problems = match (reading, overtaken) {
                (Reading::Stalled(problems), _) => problems.clone(),
                (_, Some(Overtaken { is_certain: true, problem })) => vec![STALLS.to_owned(), problem],
                (_, Some(Overtaken { problem, .. })) => {
                    suspicions.push((*point, format!("the flow stands still after {last}, and {problem}")));
                    continue;
                }
                (Reading::Unmarked, None) => {
                    suspicions.push((*point, format!("the flow stands still after {last}, where it does not rest")));
                    continue;
                }
                (Reading::Unknown, None) if !is_led_by_others => {
                    let reason = format!(
                        "nothing says whether a flow may stand still after {last}; {MARK_REST}, and if it is over, \
                         mark its first event as `entry` and its last as `end`"
                    );
                    coverage.skipped(Check::Stalls, reason);
                    continue;
                }
                _ => continue,
            };
            if stalls.failure.as_ref().is_none_or(|(known, _)| point.halt.path.len() < known.path.len()) {
                stalls.failure = Some((point.halt.clone(), problems));
            }
        }
        if stalls.failure.is_some() {
            coverage.found(Check::Stalls, true);
        }
        coverage.made_if(Check::Stalls, !read.is_empty());
        let shortest = suspicions.into_iter().min_by_key(|(point, _)| point.halt.path.len());
        stalls.suspicion = shortest.filter(|_| stalls.failure.is_none()).map(|(point, problem)| {
            let reason =
                format!("the roles of the events do not settle whether one interleaving has stalled; {MARK_REST}");
            coverage.skipped(Check::Stalls, reason);
            self.finding_at(Check::Stalls, problem, MARK_REST.to_owned(), &point.halt)
        });
        stalls
    }

    fn read(&self, node: &Node) -> Reading {
        let judge = &self.checks.judge;
        let running = &self.executor.runner.services;
        Standstill {
            catalogue: &judge.catalogue,
            roles: &self.checks.roles,
            running,
            trial: judge.trial(self.captured, &self.interleaving(&node.point.halt.path).flow, running),
            run: &node.point.run,
            sequels: &Vec::from_iter(node.sequels.iter().map(|sequel| &sequel.run)),
            has_unknown_sequel: node.has_unknown_sequel,
        }
        .read()
    }

    /// Finds the recurring events that go on after their stop. One finding for each type of event.
    pub(crate) async fn find_endless_renewals(
        &mut self,
        standstills: &Standstills,
        ends: &[End],
        coverage: &mut Coverage,
    ) -> anyhow::Result<Vec<Finding>> {
        let roles = &self.checks.roles;
        let renewals = Vec::from_iter(self.reached.scheduled.intersection(&roles.recurring).cloned());
        coverage.made_if(Check::Renewals, !renewals.is_empty());
        // Only the full search has the orders in which a stop meets a round that is under way.
        let with_scheduled = ends.iter().filter(|end| self.scheduled(&end.halt.state).next().is_some());
        let ends = Vec::from_iter(with_scheduled.map(|end| self.point(end.halt.clone())));
        let mut points = Vec::from_iter(standstills.nodes.iter().map(|node| &node.point).chain(&ends));
        points.sort_by_key(|point| point.halt.path.len());
        let mut findings = Vec::new();
        for name in renewals.iter().filter(|name| !self.may_come_late(name)).collect::<Vec<_>>() {
            let cycle = Cycle::of(name, standstills);
            'points: for point in &points {
                for waiting in point.run.waiting.iter().filter(|waiting| waiting.event.name == *name) {
                    let pending = Pending { roles, run: &point.run, waiting };
                    let Some(stop) = pending.stop(&cycle.stopping_inputs) else { continue };
                    let Some(round) = self.fire_once_more(&point.halt, &waiting.event).await? else { continue };
                    let Some(effect) = cycle.goes_on(point, &round, waiting) else { continue };
                    let problem = format!("{} fires after {}, and still {effect}", waiting.event.shown(), stop.shown());
                    findings.push(self.finding_at(Check::Renewals, problem, remedy(name), &round.halt));
                    break 'points;
                }
            }
        }
        Ok(findings)
    }

    pub(super) fn may_come_late(&self, name: &str) -> bool {
        self.checks.waivers.scheduled.contains_key(name) || self.checks.roles.after_end.contains(name)
    }

    pub(super) fn finding_at(&self, check: Check, problem: String, remedy: String, halt: &Halt) -> Finding {
        let timeline = Timeline { title: "the interleaving".to_owned(), steps: self.interleaving(&halt.path).timeline };
        let trace = self.trace(&halt.path);
        Finding { check, problem, remedy, is_certain: true, fails: false, rows: None, timelines: vec![timeline], trace }
    }
}

/// The usual course of one recurring event, as the standstills show it.
#[derive(Default)]
struct Cycle {
    /// The requests after which it is no longer scheduled.
    stopping_inputs: BTreeSet<usize>,
    /// The events of a round that schedules the next.
    events: BTreeSet<String>,
}

impl Cycle {
    fn of(name: &str, standstills: &Standstills) -> Self {
        let mut cycle = Self::default();
        for Node { point, sequels, .. } in standstills.nodes.iter().filter(|it| it.point.run.is_waiting_for(name)) {
            for Point { run, .. } in sequels {
                let Some((first, reactions)) = run.since(&point.run).split_first() else { continue };
                match &first.trigger {
                    Trigger::Input(input) if !run.is_waiting_for(name) => drop(cycle.stopping_inputs.insert(*input)),
                    Trigger::Due(due) if due == name && run.is_waiting_for(name) => {
                        cycle.events.extend(reactions.iter().flat_map(|it| &it.published).map(|it| it.name.clone()));
                    }
                    _ => {}
                }
            }
        }
        cycle
    }

    /// Says how a further round goes on as an ordinary one does.
    fn goes_on(&self, point: &Point, round: &Point, waiting: &Waiting) -> Option<String> {
        let reactions = round.run.since(&point.run).get(1..)?;
        if reactions.iter().any(|step| step.scheduled.contains(&waiting.event)) {
            return Some("schedules the next round".to_owned());
        }
        let mut published = reactions.iter().flat_map(|step| &step.published);
        published.find(|event| self.events.contains(&event.name)).map(|event| format!("leads to {}", event.shown()))
    }
}

pub(super) fn remedy(event: &str) -> String {
    format!(
        "let its handler check that it still applies, since a cancellation can come too late; \
         if that is meant, list {event:?} under `waive.scheduled` in {FILE}"
    )
}
