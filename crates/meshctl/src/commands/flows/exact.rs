//! Serialises a timeline with the numbers in its bodies exactly as they were published.
//!
//! The public [`Timeline`] holds each body as a `serde_json::Value`, which rounds long numbers.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::ops::{Deref, DerefMut};

use async_nats::jetstream::Message;
use envelope::json::Json;
use flows::summary::of_json;
use flows::{Timeline, raw_message};
use serde::ser::Error as _;
use serde::{Serialize, Serializer};

/// The bodies of a flow's events, by stream sequence.
pub(super) type Bodies = HashMap<u64, Json>;

/// The body of an event; null when it is not JSON.
pub(super) fn body(message: &Message) -> Json {
    Json::parse(&raw_message(message).data()).unwrap_or_default()
}

#[derive(Debug)]
pub(crate) struct ExactTimeline {
    pub(super) timeline: Timeline,
    pub(super) bodies: Bodies,
}

impl ExactTimeline {
    pub(super) fn new(mut timeline: Timeline, bodies: Bodies, personal_fields: &BTreeSet<String>) -> Self {
        for event in timeline.events.iter_mut().filter(|event| !event.is_act()) {
            if let Some(body) = bodies.get(&event.newest_sequence()) {
                event.phrase = of_json(body, &event.key, personal_fields);
            }
        }
        Self { timeline, bodies }
    }
}

impl Deref for ExactTimeline {
    type Target = Timeline;

    fn deref(&self) -> &Timeline {
        &self.timeline
    }
}

impl DerefMut for ExactTimeline {
    fn deref_mut(&mut self) -> &mut Timeline {
        &mut self.timeline
    }
}

impl fmt::Display for ExactTimeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.timeline, f)
    }
}

impl Serialize for ExactTimeline {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = Json::of(&self.timeline).map_err(S::Error::custom)?;
        if let Some(Json::Array(entries)) = json.get_mut("facts") {
            for (entry, event) in entries.iter_mut().zip(&self.timeline.events) {
                if let Some((data, body)) = entry.get_mut("data").zip(self.bodies.get(&event.stream_sequence)) {
                    data.clone_from(body);
                }
                let Some(Json::Array(twins)) = entry.get_mut("twins") else { continue };
                for (twin, version) in twins.iter_mut().zip(&event.twins) {
                    if let (Json::Object(fields), Some(body)) = (twin, self.bodies.get(&version.stream_sequence)) {
                        fields.push(("data".to_owned(), body.clone()));
                    }
                }
            }
        }
        json.serialize(serializer)
    }
}
