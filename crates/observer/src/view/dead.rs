//! Dead letters, and the operations on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Header, Time};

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
    /// Stands for the error in a [`GroupSelection`].
    pub digest: String,
    /// Whether the subscriber is paused, so that a redrive could not run.
    pub paused: bool,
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
    /// `dead`, `parked` or `discarded`. One that is gone after an operation is `redriven` or `settled`.
    pub state: String,
    /// The reason, as a code. It is `paused` while the delivery waits for its subscriber's resume.
    pub reason: String,
    /// The last error.
    #[serde(alias = "detail")]
    pub error: String,
    /// Attempts that failed.
    pub attempts: u32,
    /// When it was dead-lettered, or else when it went, in RFC 3339.
    #[serde(alias = "kept_at")]
    pub since: String,
    /// When it was discarded, in RFC 3339.
    pub discarded_at: Option<String>,
    /// The operator who discarded it.
    pub discarded_by: Option<String>,
    /// That operator's reason.
    pub discard_reason: Option<String>,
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
    /// False once its service no longer has it.
    pub can_be_redriven: bool,
    /// Whether personal values are masked for this caller.
    pub masked: bool,
    /// Whether its subscriber is paused, so that a redrive could not run.
    pub paused: bool,
    /// Its redrives and discards, oldest first, as far as the service remembers them.
    pub acts: Vec<LetterAct>,
}

/// An operator's redrive or discard of one dead letter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct LetterAct {
    /// The service that had the dead letter.
    pub service: String,
    /// Its number in that service.
    pub id: Option<i64>,
    /// The subscriber.
    pub subscriber: String,
    /// The event, as the timeline names it.
    pub event_id: Uuid,
    /// The attempts that had failed before, if they are recorded.
    pub failed_attempts: Option<u32>,
    /// The error of the last of them.
    pub error: Option<String>,
    /// `redriven`, `discarded`, `failed`, `settled`, `waits`, `refused` or `unknown`.
    pub outcome: String,
    /// When it ended.
    pub at: Time,
    /// The operator.
    pub who: String,
    /// The operator's reason.
    pub reason: String,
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
    #[serde(default)]
    pub ids: Vec<i64>,
    /// In place of `ids`: all of a group, also those that its list leaves out.
    pub group: Option<GroupSelection>,
}

/// Names a [`DeadGroup`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupSelection {
    /// Its `subscriber`.
    pub subscriber: String,
    /// Its `reason`.
    pub reason: String,
    /// Its `digest`.
    pub digest: String,
    /// The flow that its list was filtered by.
    pub flow: Option<String>,
}

/// The effect that an action would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Preview {
    /// The service.
    pub service: String,
    /// The action.
    pub action: Action,
    /// Stands for exactly this set; null when the set is empty.
    pub token: Option<Uuid>,
    /// How long the token is valid.
    #[serde(default)]
    pub valid_seconds: u32,
    /// Those that were named, or found in the group.
    #[serde(default)]
    pub selected: u64,
    /// The size of the set.
    pub eligible: u64,
    /// Those in it that were not named, but share a key with one that was.
    pub included: u64,
    /// Those in it that had been discarded.
    pub discarded: u64,
    /// Left out because they are settled.
    pub already_settled: u64,
    /// Always 0, because no dead letter is too old for a redrive.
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
    /// The first 20 that are done.
    #[serde(skip_deserializing)]
    pub members: Vec<OperationMember>,
}

/// A dead letter that an operation is done with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct OperationMember {
    /// Its number.
    pub id: i64,
    /// As in `outcomes`.
    pub outcome: String,
    /// The flow of its event, if the observer has it.
    pub flow_id: Option<Uuid>,
    /// The key of that event.
    pub key: Option<String>,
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
