//! One event of a timeline, with its versions and copies.

use envelope::Timestamp;
use protocol::act;
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::occurrence::NewerVersion;

/// One event of a flow, in its oldest major version.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TimelineEvent {
    /// Identity of the event.
    pub id: Uuid,
    /// The id under which inboxes record it, whatever its major version.
    pub occurrence_id: Uuid,
    /// `<domain>.<event>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The service that published it.
    pub service: String,
    /// The subscriber, endpoint or timer in it.
    #[serde(rename = "speaker")]
    pub publisher: String,
    /// Its key, within which order is kept.
    pub key: String,
    /// When it happened.
    pub time: Timestamp,
    /// Since the flow began, in milliseconds. Clocks of different services may make it negative.
    pub delay_ms: i64,
    /// The stream sequence of its first copy.
    pub stream_sequence: u64,
    /// When that was stored.
    pub stored_at: Timestamp,
    /// The key's gapless version in its source; 0 when it is not known.
    pub key_sequence: u64,
    /// The event that caused this one.
    pub caused_by: Option<Uuid>,
    /// Its name, `<domain>.<event>`, when it is in the stream.
    pub because_of: Option<String>,
    /// How many events lead to this one since the last wait for a scheduled event.
    pub depth: usize,
    /// The body of its newest major version, in a few words.
    pub phrase: String,
    /// The body.
    pub data: Value,
    /// The newer major versions in which it was published as well.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub twins: Vec<NewerVersion>,
    /// The stream sequences of further copies.
    pub duplicates: Vec<u64>,
    /// The stream sequences of messages with the same id and other content.
    pub conflicts: Vec<u64>,
}

impl TimelineEvent {
    /// The name without its version, `<domain>.<event>`.
    pub fn qualified_name(&self) -> &str {
        self.event_type.rsplit_once(".v").map_or(self.event_type.as_str(), |(event, _major)| event)
    }

    /// The newer major versions in which it was published as well.
    pub fn newer_versions(&self) -> &[NewerVersion] {
        &self.twins
    }

    /// Whether it is the record of an operator's act. A record stands in the timeline, and is no step of the flow.
    pub fn is_act(&self) -> bool {
        self.publisher == act::EMITTER && self.qualified_name().split('.').nth(1) == Some(act::EVENT)
    }

    /// The stream sequence of its last version. A subscriber whose watermark has passed it has received the event.
    pub fn last_place(&self) -> u64 {
        self.newer_versions().iter().map(|version| version.stream_sequence).fold(self.stream_sequence, u64::max)
    }

    /// The stream sequence of its newest major version, whose body is the one to show.
    pub fn newest_sequence(&self) -> u64 {
        self.newer_versions().last().map_or(self.stream_sequence, |version| version.stream_sequence)
    }

    /// The stream sequence of its first version, which is its position in the timeline.
    pub fn first_sequence(&self) -> u64 {
        self.newer_versions().iter().map(|version| version.stream_sequence).fold(self.stream_sequence, u64::min)
    }

    /// The key sequence numbers of its major versions; none when they are not known.
    pub(crate) fn key_sequences(&self) -> impl Iterator<Item = u64> {
        let newer_versions = self.newer_versions().iter().map(|version| version.key_sequence);
        std::iter::once(self.key_sequence).chain(newer_versions).filter(|sequence| *sequence > 0)
    }
}
