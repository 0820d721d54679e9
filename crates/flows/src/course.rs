//! Follows a flow through the roles of its events: its ends, its reopenings and its rests.
//!
//! An event that is marked `after_end` allows one more end, unless it is only an undo. If it can lead to a success, it
//! also begins a new round, in which the flow is open again.

mod rests;

use envelope::ids;
use uuid::Uuid;

use crate::kinds::FlowKind;
use crate::timeline_event::TimelineEvent;
use rests::Rests;

/// Where a flow stands after its events, each of which is known by its position.
#[derive(Debug, Default)]
pub(crate) struct Course {
    /// The ends of the latest round, first one first.
    pub(crate) ends: Vec<String>,
    /// The ends of all rounds.
    pub(crate) all_ends: Vec<String>,
    /// The different ends of the last round that had several.
    pub(crate) clash: Vec<String>,
    /// The event that began the latest round.
    pub(crate) round: usize,
    /// The first event since the last round that succeeded. The effects before it may stay.
    pub(crate) since_success: usize,
    /// The events at which it rests.
    pub(crate) rests: Vec<usize>,
    /// The last event that has answered a rest.
    pub(crate) last_answer: Option<usize>,
    /// The event that has allowed another end, while none has come.
    permit: Option<usize>,
    first_end: Option<usize>,
}

impl Course {
    pub(crate) fn of(kind: &FlowKind, flow_id: Uuid, events: &[TimelineEvent]) -> Self {
        let entry = events.iter().find(|event| event.qualified_name() == kind.flow.entry);
        let is_own = |key: &str| entry.is_some_and(|entry| entry.key == key) || ids::is_flow_of(flow_id, key);
        let mut course = Self::default();
        let mut rests = Rests::new(kind, events);
        for (at, event) in events.iter().enumerate() {
            let name = event.qualified_name();
            let is_end = kind.is_terminal(name) && (!kind.shared_ends.contains(name) || is_own(&event.key));
            let is_expected = !course.ends.is_empty() && kind.after_end.contains(name);
            if is_expected && (is_end || !kind.undos.contains(name)) {
                course.permit.get_or_insert(at);
            }
            let answered = rests.answer(event);
            course.last_answer = answered.map(|_| at).or(course.last_answer);
            if is_end {
                course.end(kind, name, at);
                rests.abandon(None);
            } else if kind.failures.contains(name) {
                rests.abandon(Some(event.key.as_str()).filter(|key| !is_own(key)));
            } else if kind.prospects.reopening.contains(name)
                && (is_expected || answered.is_some_and(|rest| course.is_permitted(rest)))
            {
                course.reopen(kind);
            }
            if kind.rests.contains(name) && !course.is_overtaken(kind, events, event) {
                rests.begin(at);
            }
        }
        Self { rests: rests.into_open(), ..course }
    }

    /// Adds an end. After a permit, or after ends that are expected only later, it replaces those before it.
    pub(crate) fn end(&mut self, kind: &FlowKind, end: &str, at: usize) {
        self.reopen(kind);
        self.ends.retain(|earlier| !kind.after_end.contains(earlier));
        self.first_end.get_or_insert(at);
        for ends in [&mut self.ends, &mut self.all_ends] {
            if ends.iter().all(|known| known != end) {
                ends.push(end.to_owned());
            }
        }
        if self.ends.len() > 1 {
            self.clash.clone_from(&self.ends);
        }
    }

    /// Begins a new round at the permit, if there is one.
    fn reopen(&mut self, kind: &FlowKind) {
        let Some(permit) = self.permit.take() else { return };
        if !self.has_failed_end(kind) {
            self.since_success = permit;
        }
        self.round = permit;
        self.ends.clear();
    }

    /// Whether an event was under way when the flow ended, and so is of a path that the flow has left.
    fn is_overtaken(&self, kind: &FlowKind, events: &[TimelineEvent], event: &TimelineEvent) -> bool {
        let Some(end) = self.first_end.filter(|_| !self.ends.is_empty()) else { return false };
        let cause = events[..end].iter().find(|earlier| Some(earlier.id) == event.caused_by);
        !kind.after_end.contains(event.qualified_name())
            && cause.is_some_and(|cause| kind.prospects.advancing.contains(cause.qualified_name()))
    }

    fn is_permitted(&self, at: usize) -> bool {
        self.permit.is_some_and(|permit| permit <= at)
    }

    /// Whether it has ended, and has not come to rest since at an event that is expected after an end.
    pub(crate) fn is_over(&self) -> bool {
        !self.ends.is_empty() && !self.rests.iter().any(|rest| self.is_permitted(*rest))
    }

    /// Whether it has ended, and only with setbacks.
    pub(crate) fn has_failed_end(&self, kind: &FlowKind) -> bool {
        !self.ends.is_empty() && self.ends.iter().all(|end| kind.setbacks.contains(end))
    }

    /// Whether the latest round has a setback. A refund that is expected after an end does not change how the flow has
    /// ended.
    pub(crate) fn is_set_back(&self, kind: &FlowKind, events: &[TimelineEvent]) -> bool {
        let is_setback = |(at, event): (usize, &TimelineEvent)| {
            let name = event.qualified_name();
            let is_sequel = self.first_end.is_some_and(|end| end < at) && kind.after_end.contains(name);
            kind.setbacks.contains(name) && (!is_sequel || kind.is_terminal(name))
        };
        events.iter().enumerate().skip(self.round).any(is_setback)
    }
}
