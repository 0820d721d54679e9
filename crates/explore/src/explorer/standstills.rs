//! Walks the orders in which the world is patient: a request or a scheduled event comes only once every event is handled.
//!
//! These interleavings are a small part of all, and their steps are shared with the full search. Their standstills show where a flow stalls,
//! and what a deadline or a renewal does to a flow that is at rest.

use std::collections::{HashSet, VecDeque};

use super::{Explorer, Halt, Mode};
use crate::run::{Move, Named, Run, Trigger, Waiting};
use crate::search::{System, Taken, search};
use crate::steps::{Action, Step};

const STANDSTILLS_MAX: usize = 2_000;

/// A point at which every event is handled.
pub(crate) struct Point {
    pub(crate) halt: Halt,
    pub(crate) run: Run,
}

/// A standstill, with those to which each request and each scheduled event can lead from it.
pub(crate) struct Node {
    pub(crate) point: Point,
    pub(crate) sequels: Vec<Point>,
    /// Whether a call without a known result, a failing step or `--rounds` hides some of them.
    pub(crate) has_unknown_sequel: bool,
}

#[derive(Default)]
pub(crate) struct Standstills {
    pub(crate) nodes: Vec<Node>,
    /// The limit that ended the walk early.
    pub(crate) ended_by: Option<String>,
}

impl Explorer<'_> {
    /// Finds all standstills, those with fewer requests first.
    pub(crate) async fn standstills(&mut self) -> anyhow::Result<Standstills> {
        let mut found = Standstills::default();
        let mut seen = HashSet::new();
        let mut queue = VecDeque::from([Halt { state: self.start(), path: Vec::new() }]);
        while let Some(halt) = queue.pop_front() {
            let steps = self.steps(&halt.state);
            let mut node = Node { point: self.point(halt), sequels: Vec::new(), has_unknown_sequel: false };
            for step in steps {
                match self.settle_after(&node.point.halt, step).await? {
                    Settled::Declined => {}
                    Settled::At(halts) if halts.is_empty() => node.has_unknown_sequel = true,
                    Settled::At(halts) => node.sequels.extend(halts.into_iter().map(|halt| self.point(halt))),
                    Settled::Stopped(limit) => return Ok(Standstills { ended_by: Some(limit), ..found }),
                }
            }
            node.has_unknown_sequel |= node.point.run.waiting.iter().any(|waiting| {
                let due = Trigger::Due(waiting.event.name.clone());
                !node.sequels.iter().any(|sequel| sequel.run.since(&node.point.run)[0].trigger == due)
            });
            let unseen = node.sequels.iter().filter(|sequel| seen.insert(sequel.halt.state.clone()));
            queue.extend(unseen.map(|sequel| sequel.halt.clone()));
            if !node.point.halt.path.is_empty() {
                found.nodes.push(node);
            }
            if seen.len() > STANDSTILLS_MAX {
                found.ended_by = Some(format!("the limit of {STANDSTILLS_MAX} standstills"));
                break;
            }
        }
        Ok(found)
    }

    /// Takes a request or a scheduled event, and then all deliveries, in every interleaving.
    async fn settle_after(&mut self, from: &Halt, step: Step) -> anyhow::Result<Settled> {
        let state = match self.take(&from.state, step).await? {
            Taken::Stopped(limit) => return Ok(Settled::Stopped(limit.to_owned())),
            Taken::To(outcomes) => match outcomes.into_iter().next() {
                Some((state, _)) => state,
                None => return Ok(Settled::Declined),
            },
        };
        self.mode = Mode::Deliveries(Vec::new());
        let searched = search(self, state, &mut drop).await;
        let Mode::Deliveries(mut halts) = std::mem::replace(&mut self.mode, Mode::All) else {
            return Ok(Settled::Declined);
        };
        if let Some(limit) = searched?.ended_by {
            return Ok(Settled::Stopped(limit));
        }
        halts.sort_by_key(|halt| halt.path.len());
        let mut seen = HashSet::new();
        halts.retain(|it| {
            it.state.pending.is_empty() && self.failed_steps(&it.state).is_empty() && seen.insert(it.state.clone())
        });
        for halt in &mut halts {
            halt.path = [&from.path[..], &[(step, 0)], &halt.path].concat();
        }
        Ok(Settled::At(halts))
    }

    /// Lets a scheduled event fall due, even beyond `--rounds`, and makes its deliveries in the usual order.
    pub(crate) async fn fire_once_more(&mut self, from: &Halt, event: &Named) -> anyhow::Result<Option<Point>> {
        let fire = self.scheduled(&from.state).find_map(|(service, number)| {
            let step = Step { action: Action::Fire { event: number }, service };
            (Named::of(&self.executor.steps.events[number]) == *event).then_some(step)
        });
        let Some(fire) = fire else { return Ok(None) };
        let mut halt = from.clone();
        if !self.advance(&mut halt, (fire, 0)).await? {
            return Ok(None);
        }
        // The events so far also count if a later delivery fails, or lacks the result of a call.
        self.deliver_all(&mut halt).await?;
        Ok(Some(self.point(halt)))
    }

    pub(crate) fn point(&self, halt: Halt) -> Point {
        let steps = &self.executor.steps;
        let named = |event: &usize| Named::of(&steps.events[*event]);
        let mut run = Run::default();
        let mut states = self.start().services;
        for (&(step, _), transition) in halt.path.iter().zip(self.along(&halt.path)) {
            let was_scheduled = &self.states[states[step.service]].history.scheduled;
            let is_scheduled = &self.states[transition.to].history.scheduled;
            let mut published = transition.published.clone();
            published.dedup_by_key(|event| steps.events[*event].occurrence());
            run.moves.push(Move {
                service: step.service,
                trigger: match step.action {
                    Action::Deliver { event, .. } => Trigger::Event(named(&event)),
                    Action::Input(input) => Trigger::Input(input),
                    Action::Fire { event } => Trigger::Due(named(&event).name),
                },
                published: published.iter().map(named).collect(),
                scheduled: is_scheduled.iter().filter(|event| !was_scheduled.contains(event)).map(named).collect(),
                call: transition.outcome.as_ref().and_then(|outcome| self.call_of(outcome)),
            });
            states[step.service] = transition.to;
        }
        for state in &halt.state.services {
            let content = &self.executor.contents[self.states[*state].content];
            let waiting = content.scheduled.iter().zip(&content.due_in);
            run.waiting.extend(waiting.map(|(event, due_in)| Waiting { event: named(event), due_in: *due_in }));
        }
        Point { halt, run }
    }
}

/// Where a request or a scheduled event leads.
enum Settled {
    /// The request is turned down here.
    Declined,
    At(Vec<Halt>),
    /// This limit has ended the walk.
    Stopped(String),
}
