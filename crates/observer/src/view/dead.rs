//! Dead letters, and the operations on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::Header;

/// The dead letters of the services, grouped by error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DeadLetters {
    /// The largest group first.
    pub groups: Vec<DeadGroup>,
    /// The dead letters in all groups.
    pub total: u64,
    /// Services that have more than the 200 that are listed of each.
    pub more: Vec<MoreDead>,
    /// Services whose dead letters are missing.
    pub unavailable: Vec<Unavailable>,
}

/// Where the list of one service continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct MoreDead {
    /// For the parameter `service`.
    pub service: String,
    /// For the parameter `cursor`.
    pub cursor: i64,
}

/// A service that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Unavailable {
    /// Its name.
    pub service: String,
    /// Why.
    pub error: String,
}

/// The dead letters of one subscriber whose errors differ only in numbers and ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DeadGroup {
    /// The service.
    pub service: String,
    /// The subscriber.
    pub subscriber: String,
    /// The reason, as a code.
    pub reason: String,
    /// The error, with `#` for each word that has a digit.
    pub error: String,
    /// The dead letters.
    pub letters: Vec<DeadLetter>,
}

/// A dead letter in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetter {
    /// Its number in its service.
    pub id: i64,
    /// The subscriber.
    pub subscriber: String,
    /// The event.
    pub event_id: Uuid,
    /// `<domain>.<event>.v<major>`.
    pub event_type: String,
    /// The event's key.
    pub key: String,
    /// The event's flow; null when its headers cannot be read.
    pub flow_id: Option<Uuid>,
    /// `dead`, `parked` or `discarded`.
    pub state: String,
    /// The reason, as a code.
    pub reason: String,
    /// The last error.
    #[serde(alias = "detail")]
    pub error: String,
    /// Attempts that failed.
    pub attempts: u32,
    /// When it was dead-lettered, in RFC 3339.
    #[serde(alias = "kept_at")]
    pub since: String,
}

/// A dead letter with its attempts and its message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct DeadLetterDetail {
    /// Its service.
    pub service: String,
    /// As in a list.
    pub letter: DeadLetter,
    /// The recorded attempts.
    pub attempts: Vec<Attempt>,
    /// The headers of the message.
    pub headers: Vec<Header>,
    /// Its body: indented when it is JSON.
    pub body: String,
    /// Deliveries of the same key that are parked behind it.
    pub behind_count: u64,
    /// False when it is older than the inbox remembers.
    pub can_be_redriven: bool,
    /// Whether personal values are masked for this caller.
    pub masked: bool,
}

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attempt {
    /// Its number.
    pub attempt: u32,
    /// When, in RFC 3339.
    pub at: String,
    /// The error.
    pub error: String,
    /// The build that made it.
    pub build: Option<String>,
}

/// An action on dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Deliver them to their subscriber again.
    Redrive,
    /// Discard them permanently.
    Discard,
}

/// Asks what an action would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// The service.
    pub service: String,
    /// The action.
    pub action: Action,
    /// The numbers of the dead letters.
    pub ids: Vec<i64>,
}

/// The effect that an action would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// The service.
    pub service: String,
    /// The action.
    pub action: Action,
    /// Stands for exactly this set for a few minutes; null when the set is empty.
    pub token: Option<Uuid>,
    /// The size of the set.
    pub eligible: u64,
    /// Those in it that were not named, but share a key with one that was.
    pub included: u64,
    /// Those in it that had been discarded.
    pub discarded: u64,
    /// Left out because they are settled.
    pub already_settled: u64,
    /// Left out because the inbox no longer remembers them.
    pub too_old: u64,
    /// Left out because an earlier one of their key cannot be redriven.
    pub blocked: u64,
    /// Left out because no running build has their subscriber.
    pub unknown_subscribers: BTreeMap<String, u64>,
    /// Whether more match than one operation takes.
    pub more: bool,
}

/// Starts the action that was previewed. Repeating the request starts no second operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ActionRequest {
    /// The service.
    pub service: String,
    /// The token of the preview.
    pub token: Uuid,
    /// Why, for the service's record.
    pub reason: String,
}

/// The progress of a redrive or a discard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Operation {
    /// The service that runs it.
    pub service: String,
    /// Its id.
    pub operation_id: Uuid,
    /// `redrive` or `discard`.
    pub action: String,
    /// `running`, `finished` or `stopped`.
    pub state: String,
    /// Why it stopped early.
    pub stop_reason: Option<String>,
    /// Why it was requested.
    pub reason: String,
    /// By whom.
    pub requested_by: String,
    /// When, in RFC 3339.
    pub requested_at: String,
    /// The dead letters in it.
    #[serde(default)]
    pub total: u64,
    /// Those that are done, by outcome: `redriven`, `discarded`, `settled`, `failed`, `waits`, `refused`.
    #[serde(default)]
    pub outcomes: BTreeMap<String, u64>,
    /// The first ones that did not succeed.
    #[serde(default, alias = "troubles")]
    pub failures: Vec<OperationFailure>,
}

/// A dead letter that an operation did not clear.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationFailure {
    /// Its number.
    #[serde(alias = "member")]
    pub id: i64,
    /// `failed`, `waits` or `refused`.
    pub outcome: String,
    /// The error.
    #[serde(alias = "detail")]
    pub error: Option<String>,
}
