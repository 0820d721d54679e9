//! The built-in event that records an act. Its format is stored: a field may be added, and none changed.
//!
//! The record is in the flow, but has a key of its own, so it takes no number from the flow's keys and holds none of
//! them back. Its id is the act's, and its time says when. Its field names have a prefix, so that none is mistaken for
//! a personal field.

use envelope::{Metadata, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The name of the record, in each service's own domain, with major version 1.
pub const EVENT: &str = "mesh_operator_acted";

/// The emitter of a record, and of the event that the act has published. The catalogue lists offered events under this
/// name.
pub const EMITTER: &str = "operator-act";

/// Whether an act has published this event: it is a record, or an offered event whose cause is one.
#[must_use]
pub fn is_of_act(metadata: &Metadata) -> bool {
    !metadata.is_external() && metadata.emitter.split(['/', '@']).nth(1) == Some(EMITTER)
}

/// Whether this event is the record of an act.
#[must_use]
pub fn is_record(metadata: &Metadata) -> bool {
    metadata.event_type.name == EVENT && is_of_act(metadata)
}

/// The body of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The operator, as the tool has named them.
    #[serde(rename = "mesh.who")]
    pub who: String,
    /// The reason.
    #[serde(rename = "mesh.because")]
    pub because: String,
    /// The act.
    #[serde(rename = "mesh.act")]
    pub done: Done,
}

impl Record {
    /// A record of `done`.
    #[must_use]
    pub fn new(who: String, because: String, done: Done) -> Self {
        Self { who, because, done }
    }

    /// Reads an event. `None` if it is no record, or its body cannot be read.
    #[must_use]
    pub fn read(metadata: &Metadata, body: &[u8]) -> Option<Self> {
        is_record(metadata).then(|| serde_json::from_slice(body).ok()).flatten()
    }
}

/// The effect of an act.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mesh.did", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Done {
    /// It has published an event, whose cause is the record.
    Published {
        /// `<domain>.<event>`.
        #[serde(rename = "mesh.event")]
        event: String,
        /// The event's key.
        #[serde(rename = "mesh.key")]
        key: String,
        /// The id of its newest major version.
        #[serde(rename = "mesh.event_id")]
        event_id: Uuid,
    },
    /// It has made a scheduled event due. That keeps its own cause and emitter.
    Fired {
        /// `<domain>.<event>`.
        #[serde(rename = "mesh.event")]
        event: String,
        /// The event's key.
        #[serde(rename = "mesh.key")]
        key: String,
        /// The id of its newest major version.
        #[serde(rename = "mesh.event_id")]
        event_id: Uuid,
        /// When it would have been due.
        #[serde(rename = "mesh.due_at")]
        due_at: Timestamp,
    },
    /// It has cancelled a scheduled event.
    Unscheduled {
        /// `<domain>.<event>`.
        #[serde(rename = "mesh.event")]
        event: String,
        /// The event's key.
        #[serde(rename = "mesh.key")]
        key: String,
        /// The id of its newest major version.
        #[serde(rename = "mesh.event_id")]
        event_id: Uuid,
        /// When it would have been due.
        #[serde(rename = "mesh.due_at")]
        due_at: Timestamp,
    },
    /// It has corrected a saga's state. The record has only what the operator gave, and no value of the former state.
    Corrected {
        /// The saga's name.
        #[serde(rename = "mesh.saga")]
        saga: String,
        /// The key of the state.
        #[serde(rename = "mesh.key")]
        key: String,
        /// The state to which the changes applied.
        #[serde(rename = "mesh.found")]
        found: Found,
        /// The changes, in order.
        #[serde(rename = "mesh.changes")]
        changes: Vec<Change>,
    },
    /// An act of a later release.
    #[serde(other)]
    Unknown,
}

/// Identifies the state that a correction found, so that a recovery redoes the correction on no other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// How many steps and corrections had run on it.
    #[serde(rename = "mesh.steps")]
    pub steps: i64,
    /// The version of its stored form.
    #[serde(rename = "mesh.version")]
    pub version: i32,
    /// A digest of its values, without the personal ones, which could be guessed from it.
    #[serde(rename = "mesh.digest")]
    pub digest: String,
    /// The names of the fields that the digest leaves out.
    #[serde(rename = "mesh.personal")]
    pub personal: Vec<String>,
}

/// One change of a saga's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// See [`Edit::path`](super::Edit::path). It ends at the first personal field.
    #[serde(rename = "mesh.path")]
    pub path: Vec<String>,
    /// The value there now.
    #[serde(rename = "mesh.to")]
    pub to: NewValue,
}

/// The value that a correction has set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewValue {
    /// A string. It stands as it is, so that an erasure and a capture recognise it.
    #[serde(rename = "mesh.text")]
    Text(String),
    /// Any other value, as JSON text.
    #[serde(rename = "mesh.json")]
    Json(String),
    /// None: the field or the item was removed.
    #[serde(rename = "mesh.removed")]
    Removed,
    /// It is personal, has a personal field, or is too long for a record.
    #[serde(rename = "mesh.withheld")]
    Withheld,
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "00000000-0000-0000-0000-000000000007";
    const DUE: &str = "2026-01-31T09:30:00.123Z";

    #[test]
    fn the_stored_format_is_frozen() {
        let event = "trips.trip_expired".to_owned();
        let key = "T-1".to_owned();
        let event_id = Uuid::from_u128(7);
        let due_at = DUE.parse().unwrap();
        let of_event = format!(r#""mesh.event":"{event}","mesh.key":"{key}","mesh.event_id":"{ID}""#);
        let values =
            [NewValue::Text("paid".into()), NewValue::Json("1.50".into()), NewValue::Removed, NewValue::Withheld];
        let changes = values.map(|to| Change { path: vec!["a".to_owned()], to }).into();
        let stored_changes =
            [r#"{"mesh.text":"paid"}"#, r#"{"mesh.json":"1.50"}"#, r#""mesh.removed""#, r#""mesh.withheld""#]
                .map(|to| format!(r#"{{"mesh.path":["a"],"mesh.to":{to}}}"#))
                .join(",");
        let found = Found { steps: 3, version: 1, digest: "9f".to_owned(), personal: vec!["name".to_owned()] };
        let stored_found = r#"{"mesh.steps":3,"mesh.version":1,"mesh.digest":"9f","mesh.personal":["name"]}"#;
        let of_state = format!(r#""mesh.saga":"trip","mesh.key":"T-1","mesh.found":{stored_found}"#);
        for (done, stored) in [
            (
                Done::Published { event: event.clone(), key: key.clone(), event_id },
                format!(r#""published",{of_event}"#),
            ),
            (
                Done::Fired { event: event.clone(), key: key.clone(), event_id, due_at },
                format!(r#""fired",{of_event},"mesh.due_at":"{DUE}""#),
            ),
            (
                Done::Unscheduled { event: event.clone(), key: key.clone(), event_id, due_at },
                format!(r#""unscheduled",{of_event},"mesh.due_at":"{DUE}""#),
            ),
            (
                Done::Corrected { saga: "trip".to_owned(), key: key.clone(), found, changes },
                format!(r#""corrected",{of_state},"mesh.changes":[{stored_changes}]"#),
            ),
        ] {
            let stored = format!(r#"{{"mesh.who":"ann","mesh.because":"T-9","mesh.act":{{"mesh.did":{stored}}}}}"#);
            let record = Record::new("ann".to_owned(), "T-9".to_owned(), done);
            assert_eq!(serde_json::to_string(&record).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Record>(&stored).unwrap(), record);
        }
        let later = r#"{"mesh.who":"ann","mesh.because":"T-9","mesh.act":{"mesh.did":"paused","mesh.key":"T-1"}}"#;
        assert_eq!(serde_json::from_str::<Record>(later).unwrap().done, Done::Unknown);
    }
}
