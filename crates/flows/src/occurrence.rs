//! Folds the duplicates and the dual-published versions of an event into one occurrence.

use std::collections::HashMap;

use serde::Serialize;
use uuid::Uuid;

use super::event::RecordedEvent;

/// A newer major version in which an event was published as well.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewerVersion {
    /// Identity of the event in this major.
    pub id: Uuid,
    /// `<domain>.<event>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The stream sequence of its first copy.
    pub stream_sequence: u64,
    /// Its number among the events of its service about the key; 0 when it is not known.
    pub key_sequence: u64,
}

/// One thing that happened, with every message that reports it.
pub(super) struct Occurrence {
    /// In its oldest major, the first copy.
    pub(super) event: RecordedEvent,
    /// Newer majors, each by its first copy.
    twins: Vec<RecordedEvent>,
    /// The stream sequences of further copies.
    pub(super) duplicates: Vec<u64>,
    /// The stream sequences of messages with the same id and other content.
    pub(super) conflicts: Vec<u64>,
}

/// Folds messages, in the order of the stream, into occurrences, in the order of their first messages.
pub(super) fn fold(messages: Vec<RecordedEvent>) -> Vec<Occurrence> {
    let mut folded: Vec<Occurrence> = Vec::new();
    let mut by_id: HashMap<(Uuid, String), usize> = HashMap::new();
    // A foreign publisher may give one occurrence to events of different names, which are different things.
    let mut by_occurrence: HashMap<(Uuid, String), usize> = HashMap::new();
    for message in messages {
        let id = (message.metadata.id, message.metadata.source.clone());
        let occurrence = (message.metadata.occurrence(), message.fact());
        let known = by_id.get(&id).or_else(|| by_occurrence.get(&occurrence)).copied();
        let at = known.unwrap_or(folded.len());
        match folded.get_mut(at) {
            Some(known) => known.add(message),
            None => folded.push(Occurrence::of(message)),
        }
        by_id.insert(id, at);
        by_occurrence.entry(occurrence).or_insert(at);
    }
    folded
}

impl Occurrence {
    fn of(event: RecordedEvent) -> Self {
        Self { event, twins: Vec::new(), duplicates: Vec::new(), conflicts: Vec::new() }
    }

    fn add(&mut self, message: RecordedEvent) {
        let known = self.messages().find(|known| known.metadata.id == message.metadata.id);
        if let Some(known) = known {
            let is_copy = known.fingerprint == message.fingerprint;
            let places = if is_copy { &mut self.duplicates } else { &mut self.conflicts };
            places.push(message.stream_sequence);
            return;
        }
        let newer = if message.metadata.event_type.major < self.event.metadata.event_type.major {
            std::mem::replace(&mut self.event, message)
        } else {
            message
        };
        self.twins.push(newer);
        self.twins.sort_by_key(|twin| twin.metadata.event_type.major);
    }

    /// The first copy of each major, the oldest first.
    pub(super) fn messages(&self) -> impl Iterator<Item = &RecordedEvent> {
        std::iter::once(&self.event).chain(&self.twins)
    }

    /// The newer majors.
    pub(super) fn twins(&self) -> Vec<NewerVersion> {
        let twin = |twin: &RecordedEvent| NewerVersion {
            id: twin.metadata.id,
            event_type: twin.metadata.event_type.to_string(),
            stream_sequence: twin.stream_sequence,
            key_sequence: twin.metadata.sequence,
        };
        self.twins.iter().map(twin).collect()
    }
}
