//! A flow to act on, as far as planning an act needs to know it.

use envelope::{FlowContext, Metadata, ids};
use protocol::act::{Act, Action, Timer};
use uuid::Uuid;

use crate::timeline::Timeline;

/// A selected flow.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Target {
    /// Its id.
    pub flow_id: Uuid,
    /// The key that started it, or else its id.
    pub name: String,
    /// The name of its kind, if that is known.
    pub kind: Option<String>,
    /// Its scheduled events. A tool lists them if the wish [needs them](super::Wish::needs_timers).
    pub timers: Vec<Timer>,
    /// The scheduled events that have its id in their headers, but may belong to a linked flow. An act takes one of
    /// them only if the operator names its key.
    pub doubtful_timers: Vec<Timer>,
    pub(super) events: Vec<Event>,
    with_context: Option<Metadata>,
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) id: Uuid,
    occurrence_id: Uuid,
    event_type: String,
    key: String,
}

impl Target {
    /// A flow of which no event is left. It may still wait for a scheduled one.
    pub fn without_events(flow_id: Uuid, name: String) -> Self {
        Self { flow_id, name, ..Self::default() }
    }

    /// The flow that has these events, in stream order.
    pub fn of_events(flow_id: Uuid, events: &[Metadata]) -> Self {
        let own = events.iter().find(|event| ids::is_flow_of(flow_id, &event.key));
        let known = |event: &Metadata| Event {
            id: event.id,
            occurrence_id: event.occurrence(),
            event_type: event.event_type.to_string(),
            key: event.key.clone(),
        };
        Self {
            events: events.iter().map(known).collect(),
            with_context: with_context(events),
            ..Self::without_events(flow_id, own.map_or_else(|| flow_id.to_string(), |event| event.key.clone()))
        }
    }

    /// The flow of a timeline. A timeline has no headers, so the flow's context is looked for in `headers`.
    pub fn of_timeline<'a>(timeline: &Timeline, headers: impl IntoIterator<Item = &'a Metadata>) -> Self {
        let events = timeline.events.iter().map(|event| Event {
            id: event.id,
            occurrence_id: event.occurrence_id,
            event_type: event.event_type.clone(),
            key: event.key.clone(),
        });
        Self {
            kind: timeline.kind.clone(),
            events: events.collect(),
            with_context: with_context(headers),
            ..Self::without_events(timeline.flow_id, timeline.name())
        }
    }

    /// Whether one of its events is about this key.
    pub fn has_event_about(&self, key: &str) -> bool {
        self.events.iter().any(|event| event.key == key)
    }

    /// The occurrence ids and types of its events about this key.
    pub(super) fn events_about(&self, key: &str) -> Vec<(Uuid, String)> {
        let events = self.events.iter().filter(|event| event.key == key);
        events.map(|event| (event.occurrence_id, event.event_type.clone())).collect()
    }

    /// The request for an action, with the flow's context.
    pub(super) fn request(&self, action: Action) -> Act {
        Act::new(self.flow_id, &self.with_context, action)
    }
}

fn with_context<'a>(events: impl IntoIterator<Item = &'a Metadata>) -> Option<Metadata> {
    events.into_iter().find(|event| FlowContext::of(event) != FlowContext::new()).cloned()
}
