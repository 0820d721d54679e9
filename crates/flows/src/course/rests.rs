//! Follows the events at which a flow rests, and the events from outside that answer them.
//!
//! A request names no event that it answers. Where the answer is in doubt the rest stays open, because a flow that has
//! no open rest may be called stuck.

use std::collections::HashMap;

use crate::kinds::FlowKind;
use crate::timeline_event::TimelineEvent;

/// Events of one handler that are no further apart than this may be of one request.
const ONE_REQUEST_MS: i64 = 1_000;

/// The rests of a flow, each known by the position of its event.
pub(super) struct Rests<'a> {
    kind: &'a FlowKind,
    events: &'a [TimelineEvent],
    /// The open ones of each key that has had any, oldest first.
    open: HashMap<&'a str, Vec<usize>>,
    /// By the name and key of an answer, the name of the rest that it has answered.
    answered: HashMap<(&'a str, &'a str), &'a str>,
}

impl<'a> Rests<'a> {
    pub(super) fn new(kind: &'a FlowKind, events: &'a [TimelineEvent]) -> Self {
        Self { kind, events, open: HashMap::new(), answered: HashMap::new() }
    }

    /// Opens a rest at this event.
    pub(super) fn begin(&mut self, at: usize) {
        self.open.entry(&self.events[at].key).or_default().push(at);
    }

    /// Closes the rests of one key, or all.
    pub(super) fn abandon(&mut self, key: Option<&str>) {
        match key {
            Some(key) => self.open.get_mut(key).into_iter().for_each(Vec::clear),
            None => self.open.values_mut().for_each(Vec::clear),
        }
    }

    /// Closes the oldest rest that this event answers, and returns it. If its key has had a rest, it answers only
    /// those.
    pub(super) fn answer(&mut self, event: &'a TimelineEvent) -> Option<usize> {
        let name = event.qualified_name();
        if event.because_of.is_some() && !self.kind.prospects.requested.contains(name) {
            return None;
        }
        let fits = |rest: &usize| self.fits(event, &self.events[*rest]);
        let at = match self.open.get(event.key.as_str()) {
            Some(own) => own.iter().copied().find(fits),
            None => self.open.values().flatten().copied().filter(fits).min(),
        }?;
        let rest = &self.events[at];
        self.open.get_mut(rest.key.as_str())?.retain(|open| *open != at);
        self.answered.insert((name, &event.key), rest.qualified_name());
        Some(at)
    }

    fn fits(&self, event: &TimelineEvent, rest: &TimelineEvent) -> bool {
        let name = event.qualified_name();
        let is_of_same_request = (&event.service, &event.publisher) == (&rest.service, &rest.publisher)
            && (event.delay_ms - rest.delay_ms).abs() < ONE_REQUEST_MS;
        // A webhook that is sent twice does not answer whatever the flow waits for next.
        let earlier = self.answered.get(&(name, event.key.as_str()));
        let is_repeated = earlier.is_some_and(|earlier| *earlier != rest.qualified_name());
        !is_of_same_request && !is_repeated && self.kind.prospects.answers(name, rest.qualified_name())
    }

    /// The open rests, oldest first.
    pub(super) fn into_open(self) -> Vec<usize> {
        let mut open: Vec<usize> = self.open.into_values().flatten().collect();
        open.sort_unstable();
        open
    }
}
