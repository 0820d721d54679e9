//! What happened, out of what is stored: copies of a message and twins of a fact are one occurrence.

use std::collections::HashMap;

use serde::Serialize;
use uuid::Uuid;

use super::event::RecordedEvent;

/// A newer major in which an occurrence is told as well.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NewerVersion {
    /// Identity of the fact in this major.
    pub id: Uuid,
    /// `<domain>.<fact>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// Place of its first copy in the stream.
    pub stream_sequence: u64,
    /// Its number among the facts of its service about the key; 0 when it is not known.
    pub key_sequence: u64,
}

/// One thing that happened, with every message that tells it.
pub(super) struct Occurrence {
    /// In its oldest major, the first copy.
    pub(super) fact: RecordedEvent,
    /// Newer majors, each by its first copy.
    twins: Vec<RecordedEvent>,
    /// Places of further copies that say the same.
    pub(super) duplicates: Vec<u64>,
    /// Places of messages under the same id that say something else.
    pub(super) conflicts: Vec<u64>,
}

/// Folds messages, in the order of the stream, into what happened, in the order in which it was first told.
pub(super) fn fold(messages: Vec<RecordedEvent>) -> Vec<Occurrence> {
    let mut folded: Vec<Occurrence> = Vec::new();
    let mut by_id: HashMap<Uuid, usize> = HashMap::new();
    // A foreign publisher may give one occurrence to facts of different names, which are different things.
    let mut by_occurrence: HashMap<(Uuid, String), usize> = HashMap::new();
    for message in messages {
        let id = message.metadata.id;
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
    fn of(fact: RecordedEvent) -> Self {
        Self { fact, twins: Vec::new(), duplicates: Vec::new(), conflicts: Vec::new() }
    }

    fn add(&mut self, message: RecordedEvent) {
        let known = self.messages().find(|known| known.metadata.id == message.metadata.id);
        if let Some(known) = known {
            let is_copy = known.fingerprint == message.fingerprint;
            let places = if is_copy { &mut self.duplicates } else { &mut self.conflicts };
            places.push(message.stream_sequence);
            return;
        }
        let newer = if message.metadata.event_type.major < self.fact.metadata.event_type.major {
            std::mem::replace(&mut self.fact, message)
        } else {
            message
        };
        self.twins.push(newer);
        self.twins.sort_by_key(|twin| twin.metadata.event_type.major);
    }

    /// The first copy of each major, the oldest first.
    pub(super) fn messages(&self) -> impl Iterator<Item = &RecordedEvent> {
        std::iter::once(&self.fact).chain(&self.twins)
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
