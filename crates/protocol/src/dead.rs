//! The endpoints `dead.list`, `dead.show` and `dead.preview`.

mod filter;
mod payload;

use std::collections::BTreeMap;

pub use filter::{Candidate, Filter, StateFilter};
pub use payload::Payload;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use time::OffsetDateTime;
use time::serde::rfc3339;
use uuid::Uuid;

use crate::operation::Action;

/// The most dead letters that one page holds.
pub const LIMIT_MAX: u16 = 200;

/// Asks for a [`Page`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListRequest {
    /// Which dead letters to list.
    pub filter: Filter,
    /// `next_cursor` of the previous page.
    pub cursor: Option<i64>,
    /// The page size, from 1 to [`LIMIT_MAX`]; 50 by default.
    pub limit: Option<u16>,
}

/// One page of dead letters, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The dead letters.
    pub letters: Vec<Summary>,
    /// The `cursor` of the next page; null on the last one.
    pub next_cursor: Option<i64>,
}

/// A dead letter without its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Its id within the service.
    pub id: i64,
    /// The subscriber that did not settle the event.
    pub subscriber: String,
    /// The event.
    pub event_id: Uuid,
    /// The event's type, with its major version.
    pub event_type: String,
    /// The event's key.
    pub key: String,
    /// The event's flow, if its headers can be read.
    pub flow_id: Option<Uuid>,
    /// `parked`, `dead` or `discarded`.
    pub state: String,
    /// The reason, as a code.
    pub reason: String,
    /// The reason, as text.
    pub detail: String,
    /// How often the handler ran.
    pub attempts: i32,
    /// The earlier event of the key that it was parked behind.
    pub behind_event: Option<Uuid>,
    /// The event's stream sequence.
    #[serde(default)]
    pub stream_sequence: i64,
    /// When it was dead-lettered.
    #[serde(with = "rfc3339")]
    pub kept_at: OffsetDateTime,
    /// When it is retried automatically.
    #[serde(default, with = "rfc3339::option")]
    pub retry_at: Option<OffsetDateTime>,
    /// When it was discarded.
    #[serde(default, with = "rfc3339::option")]
    pub discarded_at: Option<OffsetDateTime>,
    /// The operator who discarded it.
    pub discarded_by: Option<String>,
    /// The operator's reason for discarding it.
    pub discard_reason: Option<String>,
}

/// Asks for the [`Details`] of a dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShowRequest {
    /// The dead letter.
    pub id: i64,
}

/// A dead letter with its message and its history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// The fields that `dead.list` returns too.
    #[serde(flatten)]
    pub summary: Summary,
    /// Each attempt with its time, error and build. The last one has a `stack` if its program has sent one.
    #[serde(default)]
    pub history: Value,
    /// The subject, as received.
    pub subject: String,
    /// Pairs of name and value, as received.
    pub headers: Value,
    /// The body.
    #[serde(flatten)]
    pub payload: Payload,
    /// The build that dead-lettered it.
    #[serde(default)]
    pub build: String,
    /// An earlier dead letter of the key, which has to be redriven or discarded first.
    pub waits_for: Option<Uuid>,
    /// How many dead letters wait behind this one.
    pub behind_count: i64,
    /// The event ids of the first dead letters that wait behind it.
    #[serde(default)]
    pub behind: Vec<Uuid>,
    /// Always true. The tools of 0.6.0 require the field.
    pub can_be_redriven: bool,
}

impl Details {
    /// The stack of the last attempt.
    #[must_use]
    pub fn stack(&self) -> Option<&str> {
        self.history.as_array()?.last()?.get("stack")?.as_str()
    }
}

/// Asks for a [`Preview`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// Redrive or discard.
    pub action: Action,
    /// Which dead letters to act on.
    #[serde(default)]
    pub filter: Filter,
}

/// The exact set of dead letters that an action would take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The action.
    pub action: Action,
    /// Starts the operation on exactly this set; null when the set is empty.
    pub token: Option<Uuid>,
    /// How long the token is valid.
    #[serde(default)]
    pub valid_seconds: u32,
    /// The size of the set.
    pub eligible: usize,
    /// In the set without being selected, because they precede or wait behind a selected one of their key.
    pub included: usize,
    /// In the set and discarded earlier, which a redrive undoes.
    pub discarded: usize,
    /// Selected and already settled.
    pub already_settled: usize,
    /// Always 0. The tools of 0.6.0 require the field.
    pub too_old: usize,
    /// Selected and refused, because this build lacks their subscriber.
    pub unknown_subscribers: BTreeMap<String, usize>,
    /// Selected and behind a refused one of their key.
    pub blocked: usize,
    /// Whether the filter matches more than one operation takes.
    pub more: bool,
}
