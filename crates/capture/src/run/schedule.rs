//! Chooses the next step of a replay.

use std::collections::VecDeque;
use std::time::Duration;

use fastrand::Rng;

use super::plan::{self, Action, PlannedStep};
use super::{Mutations, Options, Services};
use crate::{Ending, Flow, StoredEvent};

pub(super) struct Schedule<'a> {
    captured: &'a Flow,
    services: &'a Services,
    mutations: Option<Mutations>,
    random: Rng,
    /// The captured steps of each service.
    queues: Vec<VecDeque<PlannedStep>>,
    /// Every delivery that is queued, open, done or withheld.
    known: Vec<PlannedStep>,
    /// Deliveries that have no captured turn to wait for.
    open: Vec<PlannedStep>,
    repeats: Vec<PlannedStep>,
    /// Steps until a service is killed.
    crash_in: Option<usize>,
    /// Whether reordering mostly takes the newest step. Even choices rarely let an event overtake one that is several steps
    /// older, and that is where subscribers go wrong.
    is_overtaking: bool,
}

impl<'a> Schedule<'a> {
    pub(super) fn new(captured: &'a Flow, services: &'a Services, options: &Options) -> Self {
        let mutations = options.mutations;
        let Mutations { reorder, crash, seed, .. } = mutations.unwrap_or_default();
        let mut random = Rng::with_seed(seed);
        let mut queues = plan::queues(captured, services, &options.actions);
        let stepped = queues.iter().flatten().filter(|step| step.action != Action::Inject).count();
        let crash_in = (crash && stepped > 0).then(|| random.usize(..stepped));
        let is_overtaking = random.bool();
        if reorder {
            queues.iter_mut().for_each(|queue| queue.retain(|step| step.action != Action::Deliver));
        }
        let known = queues.iter().flatten().cloned().collect();
        if mutations.is_none() {
            // Deliveries that were pending at the time of the capture are withheld here too.
            let ending =
                |step: &PlannedStep| captured.delivery(&step.service, &step.name, step.event).map(|it| it.ending);
            queues.iter_mut().for_each(|queue| queue.retain(|step| ending(step) != Some(Ending::Pending)));
        }
        Self {
            captured,
            services,
            mutations,
            random,
            queues,
            known,
            open: Vec::new(),
            repeats: Vec::new(),
            crash_in,
            is_overtaking,
        }
    }

    /// Takes note of an event that was just published.
    pub(super) fn offer(&mut self, event: &StoredEvent) {
        for step in plan::deliveries(self.captured, event, self.services) {
            if !self.known.contains(&step) {
                self.known.push(step.clone());
                self.open.push(step);
            }
        }
    }

    /// The next step; none when nothing is possible now.
    pub(super) fn next(&mut self, replayed: &Flow) -> Option<PlannedStep> {
        let Mutations { duplicate, reorder, .. } = self.mutations.unwrap_or_default();
        let is_time_to_repeat = !self.repeats.is_empty() && self.random.bool();
        let step = match (is_time_to_repeat, reorder) {
            (true, _) => None,
            (false, true) => self.any(replayed),
            (false, false) => self.in_order(replayed),
        };
        if let Some(step) = step.as_ref().filter(|step| duplicate && step.action == Action::Deliver) {
            self.repeats.push(PlannedStep { action: Action::Repeat, ..step.clone() });
        }
        step.or_else(|| {
            (!self.repeats.is_empty()).then(|| self.repeats.remove(self.random.usize(..self.repeats.len())))
        })
    }

    /// Deliveries that the capture lacks go first, so that a flow that a fix lets finish does so before its captured deadline.
    fn in_order(&mut self, replayed: &Flow) -> Option<PlannedStep> {
        if !self.open.is_empty() {
            return Some(self.open.remove(0));
        }
        let queue = self.earliest(|step| self.is_possible(step, replayed))?;
        self.queues[queue].pop_front()
    }

    fn any(&mut self, replayed: &Flow) -> Option<PlannedStep> {
        // No service can refuse an injected event, so it comes at its captured moment or never.
        if let Some(queue) = self.earliest(|step| step.action == Action::Inject && self.is_due(step, replayed)) {
            return self.queues[queue].pop_front();
        }
        // Requests and timers keep their order among themselves.
        let redo = self.earliest(|step| step.action == Action::Redo);
        let redo =
            redo.filter(|queue| self.queues[*queue].front().is_some_and(|step| self.is_possible(step, replayed)));
        let choices = self.open.len() + usize::from(redo.is_some());
        let newest = choices.checked_sub(1)?;
        let chosen = if self.is_overtaking && self.random.u8(..10) > 0 { newest } else { self.random.usize(..choices) };
        if chosen < self.open.len() { Some(self.open.remove(chosen)) } else { self.queues[redo?].pop_front() }
    }

    /// Drops the earliest captured step, which waits for an event that did not come. False when none is left.
    pub(super) fn give_up_one(&mut self) -> bool {
        let Some(step) = self.earliest(|_| true).and_then(|queue| self.queues[queue].pop_front()) else { return false };
        // Should the event come after all, it is delivered.
        self.known.retain(|known| *known != step);
        true
    }

    /// Counts a step of a service. For the step in which the service is killed, returns the delay from its start to the kill.
    pub(super) fn crash(&mut self, within_micros: u64) -> Option<Duration> {
        let left = self.crash_in?;
        self.crash_in = left.checked_sub(1);
        (left == 0).then(|| Duration::from_micros(self.random.u64(..within_micros)))
    }

    /// Of the queues whose first step is wanted, the one whose event is first in the capture.
    fn earliest(&self, wanted: impl Fn(&PlannedStep) -> bool) -> Option<usize> {
        let firsts = self.queues.iter().enumerate().filter_map(|(index, queue)| Some((index, queue.front()?)));
        let firsts = firsts.filter(|(_, step)| wanted(step));
        firsts.min_by_key(|(_, step)| self.place(step)).map(|(index, _)| index)
    }

    fn place(&self, step: &PlannedStep) -> usize {
        self.captured.events.iter().position(|event| event.occurrence() == step.event).unwrap_or_default()
    }

    fn is_possible(&self, step: &PlannedStep, replayed: &Flow) -> bool {
        let Some(event) = step.event_in(self.captured, replayed) else { return false };
        // The delivery that schedules an event comes before it, in any order of the rest.
        let schedules_it = |open: &PlannedStep| (&open.service, &open.name) == (&step.service, &step.name);
        if step.action == Action::Redo && self.open.iter().any(schedules_it) {
            return false;
        }
        // An operator acts on a flow that has come to rest. A correction in between would meet a state that nobody was
        // shown.
        if event.is_act_record() && !self.open.is_empty() {
            return false;
        }
        step.action == Action::Deliver
            || self.captured.cause_of(event).is_none_or(|cause| replayed.event(cause.id()).is_some())
    }

    /// A reaction is due after its cause; a request, after all that preceded it.
    fn is_due(&self, step: &PlannedStep, replayed: &Flow) -> bool {
        let (before, from) = self.captured.events.split_at(self.place(step));
        match from.first().and_then(|event| self.captured.cause_of(event)) {
            Some(cause) if cause.service() != step.service => self.is_possible(step, replayed),
            _ => before.iter().all(|event| replayed.event(event.id()).is_some()),
        }
    }
}
