//! The wording of an act that is applied, from its record in the stream.

use std::fmt;

use envelope::{Timestamp, ids};
use protocol::act::{Change, Done, NewValue, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::event::display_name;
use crate::timeline_event::TimelineEvent;

/// The subject filter of all records. A record has a key of its own, so the subjects of its flow's key do not have it.
pub const RECORDS: &str = "evt.*.mesh_operator_acted.v1.*";

/// An act in a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Recorded {
    /// The operator.
    pub who: String,
    /// When it was committed.
    pub at: Timestamp,
    /// The operator's reason.
    pub because: String,
    /// The act in a few words, such as `made HoldExpired due`.
    pub what: String,
    /// Its key if that is not the flow's, the former due time, or each change of a state.
    pub details: Vec<String>,
}

impl Recorded {
    /// The act of a record in the flow `flow_id` whose time is `at`.
    pub fn new(flow_id: Uuid, at: Timestamp, record: Record) -> Self {
        let what = what(&record.done);
        let details = details(flow_id, &record.done);
        Self { who: record.who, at, because: record.because, what, details }
    }

    /// The act that an event of the flow `flow_id` records. `None` for any other event, and for one without its body.
    pub fn of(flow_id: Uuid, event: &TimelineEvent) -> Option<Self> {
        if !event.is_act() {
            return None;
        }
        Record::deserialize(&event.data).ok().map(|record| Self::new(flow_id, event.time, record))
    }

    /// The summary for the line of the record, such as `ann made HoldExpired due`.
    pub fn phrase(&self) -> String {
        format!("{} {}", self.who, self.what)
    }
}

/// As [`Recorded::phrase`], from the body of a record. `None` for any other body.
pub fn phrase(data: &Value) -> Option<String> {
    let record = Record::deserialize(data).ok()?;
    Some(format!("{} {}", record.who, what(&record.done)))
}

fn what(done: &Done) -> String {
    match done {
        Done::Published { event, .. } => format!("published {}", display_name(event)),
        Done::Fired { event, .. } => format!("made {} due", display_name(event)),
        Done::Unscheduled { event, .. } => format!("cancelled the scheduled {}", display_name(event)),
        Done::Corrected { saga, .. } => format!("corrected the saga {saga}"),
        _ => "acted in a way that only a later release can show".to_owned(),
    }
}

fn details(flow_id: Uuid, done: &Done) -> Vec<String> {
    let (key, rest) = match done {
        Done::Published { key, .. } => (key, Vec::new()),
        Done::Fired { key, due_at, .. } | Done::Unscheduled { key, due_at, .. } => {
            (key, vec![format!("it was due at {due_at}")])
        }
        Done::Corrected { key, changes, .. } => (key, changes.iter().map(change).collect()),
        _ => return Vec::new(),
    };
    let other_key = (!ids::is_flow_of(flow_id, key)).then(|| format!("about {key}"));
    other_key.into_iter().chain(rest).collect()
}

fn change(Change { path, to }: &Change) -> String {
    let field = if path.is_empty() { "the state".to_owned() } else { path.join(".") };
    match to {
        NewValue::Text(text) => format!("{field} = \"{text}\""),
        NewValue::Json(json) => format!("{field} = {json}"),
        NewValue::Removed => format!("{field} removed"),
        NewValue::Withheld => format!("{field} changed, to a value that is not recorded"),
    }
}

impl fmt::Display for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", self.at, self.phrase())?;
        if !self.details.is_empty() {
            write!(f, " ({})", self.details.join("; "))?;
        }
        write!(f, ", because: {}", self.because)
    }
}
