//! One run of competing flows, step by step.
//!
//! A course gives a flow its requests, its deadlines, the results of its calls and the sequence of its steps. The events are those
//! that the services really publish, with the ids of production. So a flow leaves its course where the other one is in its way.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use capture::{Ending, StoredEvent};

use super::stage::{ServiceState, Stage, handler};
use crate::database::Snapshot;
use crate::events::first_versions;
use crate::explorer::Planned;
use crate::flow::Explored;
use crate::races::copy::Renaming;
use crate::run::Named;
use crate::runner::{Ran, Refusal, Runner, Snapshots, Task};

/// The most steps of one play. Only a loop has more.
const MOVES_MAX: usize = 1_000;

/// The names of the events that a flow has published, each with its number among those of that name.
pub(super) type Published = BTreeSet<(String, usize)>;

/// One of the flows. Its position in the play is its *side*.
#[derive(Clone)]
pub(super) struct Player<'a> {
    pub(super) flow: &'a Explored,
    pub(super) course: &'a [Planned],
    pub(super) is_copy: bool,
    pub(super) renaming: Renaming<'a>,
    /// Whether one of its requests was turned down. Its client then sends no further one.
    pub(super) was_declined: bool,
}

/// A step of one side.
#[derive(Clone)]
pub(super) struct Turn {
    pub(super) side: usize,
    /// Its position in the course. None for a delivery that the course lacks.
    pub(super) position: Option<usize>,
    pub(super) task: Rc<Task>,
}

/// A step that was taken.
#[derive(Clone)]
pub(super) struct Move {
    pub(super) turn: Turn,
    pub(super) before: Snapshot,
    pub(super) ran: Rc<Ran>,
}

#[derive(Clone)]
pub(super) struct Play<'a> {
    pub(super) players: Vec<Player<'a>>,
    pub(super) services: BTreeMap<String, ServiceState>,
    /// The steps to come. Deliveries are in the order of the stream.
    pub(super) agenda: Vec<Turn>,
    pub(super) moves: Vec<Move>,
    /// Why it cannot be followed to its end.
    pub(super) gap: Option<String>,
}

impl<'a> Player<'a> {
    /// The flow itself, or its copy of this number.
    pub(super) fn new(flow: &'a Explored, course: &'a [Planned], copy: Option<u32>) -> Self {
        let renaming = match copy {
            Some(number) => Renaming::of_flow(&flow.flow, &flow.plans.key_fields, number),
            None => Renaming::none(&flow.flow),
        };
        Self { flow, course, is_copy: copy.is_some(), renaming, was_declined: false }
    }

    /// Whether `event` has the type and the key that an event of the course has in this play.
    fn is_same(&self, planned: &StoredEvent, event: &StoredEvent) -> bool {
        planned.metadata().event_type == event.metadata().event_type
            && self.renaming.text(&planned.metadata().key) == event.metadata().key
    }
}

impl<'a> Play<'a> {
    pub(super) fn new(databases: &Snapshots, players: Vec<Player<'a>>) -> Self {
        let mut agenda = Vec::new();
        for (side, player) in players.iter().enumerate() {
            for (position, step) in player.course.iter().enumerate().filter(|(_, step)| !step.task.is_delivery) {
                agenda.push(Turn { side, position: Some(position), task: Rc::new(step.task.clone()) });
            }
        }
        let services = databases.iter().map(|(name, snapshot)| (name.clone(), ServiceState::at(snapshot))).collect();
        Self { players, services, agenda, moves: Vec::new(), gap: None }
    }

    pub(super) fn snapshot(&self, service: &str) -> &Snapshot {
        &self.services[service].snapshot
    }

    pub(super) fn moves_of(&self, side: usize) -> impl Iterator<Item = &Move> {
        self.moves.iter().filter(move |step| step.turn.side == side)
    }

    /// The step that stands at the same position of the same course as one of another play.
    pub(super) fn counterpart(&self, other: &Move) -> Option<&Move> {
        let position = other.turn.position?;
        self.moves_of(other.turn.side).find(|step| step.turn.position == Some(position))
    }

    pub(super) fn events_of(&self, side: usize) -> impl Iterator<Item = &StoredEvent> {
        self.moves_of(side).flat_map(|step| first_versions(&step.ran.events.published))
    }

    pub(super) fn published(&self, side: usize) -> Published {
        numbered(self.events_of(side))
    }

    /// Whether a side has published all events of its course.
    pub(super) fn has_kept_course(&self, side: usize) -> bool {
        let planned = numbered(self.players[side].course.iter().flat_map(|step| first_versions(&step.published)));
        !self.is_broken_off() && planned.is_subset(&self.published(side))
    }

    /// The step that has failed, with its error. It is the last one.
    pub(super) fn failure(&self) -> Option<(&Task, &str)> {
        let last = self.moves.last()?;
        Some((&*last.turn.task, last.ran.error.as_deref()?))
    }

    /// Whether the last step has failed, and the runtime would try it again.
    pub(super) fn would_retry(&self) -> bool {
        let delivery = self.moves.last().and_then(|last| last.ran.delivery.as_ref());
        delivery.is_some_and(|delivery| delivery.ending == Ending::Retrying)
    }

    pub(super) fn is_broken_off(&self) -> bool {
        self.gap.is_some() || self.failure().is_some()
    }

    /// The next step of a side, by its index in the agenda. A delivery that the course lacks comes at once.
    pub(super) fn next(&self, side: usize) -> Option<usize> {
        let own = self.agenda.iter().enumerate().filter(|(_, turn)| turn.side == side);
        own.min_by_key(|(_, turn)| turn.position).map(|(index, _)| index).filter(|_| !self.is_broken_off())
    }

    /// Lets one side run to its end.
    pub(super) async fn finish(mut self, stage: &mut Stage<'_>, side: usize) -> anyhow::Result<Self> {
        while let Some(next) = self.next(side) {
            self.take(stage, next).await?;
        }
        Ok(self)
    }

    /// Takes a step of the agenda, or else the delivery for which it has to wait, which may be the other side's.
    pub(super) async fn take(&mut self, stage: &mut Stage<'_>, index: usize) -> anyhow::Result<()> {
        let wanted = &self.agenda[index];
        // The flow's own search has allowed the sequence of its course.
        let is_planned = |turn: &Turn| turn.side == wanted.side && turn.position.is_some() && wanted.position.is_some();
        let ahead = self.agenda[..index]
            .iter()
            .position(|turn| !is_planned(turn) && share_queue(stage.runner, &turn.task, &wanted.task));
        let turn = self.agenda.remove(ahead.unwrap_or(index));
        let Some(mut task) = self.task_of(&turn) else { return Ok(()) };
        let player = &mut self.players[turn.side];
        let state = self.services.entry(task.service.clone()).or_default();
        let before = state.snapshot.clone();
        let mut result = stage.run(state, &task).await?;
        if let Err(refusal) = &result
            && let Refusal::NoCallResult { can_give_up } = **refusal
        {
            // The course lacks this call, so it gets its usual result.
            task.call = stage.checks.calls.results(&player.flow.flow, &task, can_give_up).into_iter().next();
            result = stage.run(state, &task).await?;
        }
        match result {
            Ok(ran) => {
                if let Some(position) = turn.position {
                    player.renaming.follow(&player.course[position].published, &ran.events.published);
                }
                let side = turn.side;
                self.moves.push(Move { turn: Turn { task: Rc::new(task), ..turn }, before, ran: Rc::clone(&ran) });
                ran.events.published.iter().for_each(|event| self.add_deliveries(stage.runner, side, event));
            }
            Err(_) if task.is_delivery => {
                self.gap =
                    Some(format!("no capture and no explore.json has a result of the call of {}", handler(&task)));
            }
            Err(_) => player.was_declined = true,
        }
        if self.moves.len() > MOVES_MAX {
            self.gap = Some(format!("two flows take more than {MOVES_MAX} steps"));
        }
        Ok(())
    }

    /// The task of a step in this play. None for a request or a scheduled event that does not come, since the flow went another way.
    fn task_of(&self, turn: &Turn) -> Option<Task> {
        let player = &self.players[turn.side];
        let captured = &player.flow.flow;
        let task = &*turn.task;
        let event = &task.events[0];
        if task.is_delivery {
            let planned = turn.position.map(|position| player.renaming.task(&player.course[position].task));
            return Some(Task { call: planned.and_then(|planned| planned.call), ..task.clone() });
        }
        if event.is_scheduled() && turn.position != Some(0) && player.flow.start.contains_key(&task.service) {
            let due = self.services[&task.service].scheduled.iter().find(|due| player.is_same(event, due))?;
            return Some(Task { events: vec![due.clone()], ..task.clone() });
        }
        let comes = match captured.cause_of(event) {
            Some(cause) => self.events_of(turn.side).any(|known| Named::of(known).name == Named::of(cause).name),
            None => !player.was_declined,
        };
        comes.then(|| player.renaming.task(task))
    }

    fn add_deliveries(&mut self, runner: &Runner, side: usize, event: &StoredEvent) {
        let event_type = event.metadata().event_type.to_string();
        for (service, description) in &runner.services {
            let subscribers = description.iter().flat_map(|description| &description.subscribers);
            for (name, _) in subscribers.filter(|(_, reads)| reads.contains(&event_type)) {
                let is_subscriber = |task: &Task| task.is_delivery && task.service == *service && task.name == *name;
                let known = || self.agenda.iter().chain(self.moves.iter().map(|step| &step.turn));
                // Dual-published versions are one delivery.
                if known()
                    .any(|turn| is_subscriber(&turn.task) && turn.task.events[0].occurrence() == event.occurrence())
                {
                    continue;
                }
                let player = &self.players[side];
                let position = player.course.iter().enumerate().position(|(position, step)| {
                    is_subscriber(&step.task)
                        && player.is_same(&step.task.events[0], event)
                        && !known().any(|turn| turn.side == side && turn.position == Some(position))
                });
                let task = Task {
                    service: service.clone(),
                    name: name.clone(),
                    is_delivery: true,
                    events: vec![event.clone()],
                    call: None,
                    record: None,
                };
                self.agenda.push(Turn { side, position, task: Rc::new(task) });
            }
        }
    }
}

/// Whether the runtime makes two deliveries in the order of the stream.
fn share_queue(runner: &Runner, one: &Task, other: &Task) -> bool {
    let keeps_order =
        |task: &Task| runner.key_orders.get(&task.service).is_some_and(|order| order.includes(&task.name));
    one.is_delivery
        && other.is_delivery
        && one.service == other.service
        && one.events[0].metadata().key == other.events[0].metadata().key
        && (one.name == other.name || keeps_order(one) && keeps_order(other))
}

pub(super) fn numbered<'e>(events: impl IntoIterator<Item = &'e StoredEvent>) -> Published {
    let mut published = Published::new();
    for name in events.into_iter().map(|event| Named::of(event).name) {
        let earlier = published.iter().filter(|(known, _)| *known == name).count();
        published.insert((name, earlier));
    }
    published
}
