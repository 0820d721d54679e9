//! Folds the duplicates and the dual-published versions of an event into one occurrence.

use std::collections::HashMap;

use serde::Serialize;
use uuid::Uuid;

use super::event::RecordedEvent;

/// A newer major version in which an event was published as well.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewerVersion {
    /// The event's id in this major version.
    pub id: Uuid,
    /// `<domain>.<event>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The stream sequence of its first copy.
    pub stream_sequence: u64,
    /// Its number among the events of its service about the key; 0 when it is not known.
    pub key_sequence: u64,
}

/// One event with all its messages: duplicates and dual-published versions.
pub(super) struct Occurrence {
    /// The first copy of its oldest major version.
    pub(super) event: RecordedEvent,
    /// The first copy of each newer major version.
    newer_versions: Vec<RecordedEvent>,
    /// The stream sequences of further copies.
    pub(super) duplicates: Vec<u64>,
    /// The stream sequences of messages with the same id and other content.
    pub(super) conflicts: Vec<u64>,
}

/// Folds messages, in the order of the stream, into occurrences, in the order of their first messages.
pub(super) fn fold(messages: Vec<RecordedEvent>) -> Vec<Occurrence> {
    let mut folded: Vec<Occurrence> = Vec::new();
    let mut by_id: HashMap<(Uuid, String), usize> = HashMap::new();
    // Another publisher may give one occurrence id to events of different names. Those stay separate.
    let mut by_occurrence: HashMap<(Uuid, String), usize> = HashMap::new();
    for message in messages {
        let id = (message.metadata.id, message.metadata.source.clone());
        let occurrence = (message.metadata.occurrence(), message.qualified_name());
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
        Self { event, newer_versions: Vec::new(), duplicates: Vec::new(), conflicts: Vec::new() }
    }

    fn add(&mut self, message: RecordedEvent) {
        let known = self.messages().find(|known| known.metadata.id == message.metadata.id);
        if let Some(known) = known {
            let is_copy = known.fingerprint == message.fingerprint;
            let sequences = if is_copy { &mut self.duplicates } else { &mut self.conflicts };
            sequences.push(message.stream_sequence);
            return;
        }
        let newer = if message.metadata.event_type.major < self.event.metadata.event_type.major {
            std::mem::replace(&mut self.event, message)
        } else {
            message
        };
        self.newer_versions.push(newer);
        self.newer_versions.sort_by_key(|version| version.metadata.event_type.major);
    }

    /// The first copy of each major version, the oldest first.
    pub(super) fn messages(&self) -> impl Iterator<Item = &RecordedEvent> {
        std::iter::once(&self.event).chain(&self.newer_versions)
    }

    /// The first copy of its newest major version.
    pub(super) fn newest(&self) -> &RecordedEvent {
        self.newer_versions.last().unwrap_or(&self.event)
    }

    /// The newer major versions.
    pub(super) fn newer_versions(&self) -> Vec<NewerVersion> {
        let version = |version: &RecordedEvent| NewerVersion {
            id: version.metadata.id,
            event_type: version.metadata.event_type.to_string(),
            stream_sequence: version.stream_sequence,
            key_sequence: version.metadata.sequence,
        };
        self.newer_versions.iter().map(version).collect()
    }
}
