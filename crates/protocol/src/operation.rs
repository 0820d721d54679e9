//! Operations: `dead.redrive`, `dead.discard` and `outbox.retry` start one, and `operation.list`, `operation.show` and
//! `operation.stop` follow it. Its members are dead letters, or outbox rows for a retry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::serde::rfc3339;
use uuid::Uuid;

use crate::endpoint::Endpoint;

/// How long a preview can be confirmed.
pub const TOKEN_SECONDS: u32 = 900;

/// The action that an operation applies to its members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Runs the handlers of dead letters again.
    Redrive,
    /// Discards dead letters, which unblocks their keys.
    Discard,
    /// Returns events whose publish retries are exhausted to the outbox.
    Retry,
}

impl Action {
    /// Its name in JSON and in the tables.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Redrive => "redrive",
            Self::Discard => "discard",
            Self::Retry => "retry",
        }
    }

    /// The endpoint that starts it.
    #[must_use]
    pub const fn endpoint(self) -> Endpoint {
        match self {
            Self::Redrive => Endpoint::DeadRedrive,
            Self::Discard => Endpoint::DeadDiscard,
            Self::Retry => Endpoint::OutboxRetry,
        }
    }
}

/// Starts an operation. The reply is its [`Progress`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartRequest {
    /// From a preview of the same action.
    pub token: Uuid,
    /// Chosen by the caller, so that a repeated request starts nothing new.
    pub operation_id: Uuid,
    /// The reason, which is recorded with the operation.
    pub reason: String,
    /// The requester, who is recorded with the operation.
    pub who: String,
    /// See [`StartRequest::rate`].
    pub rate_per_second: Option<u16>,
}

/// A [`StartRequest`] with its action, which selects the endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Start {
    /// The action that was previewed.
    #[serde(skip)]
    pub action: Action,
    /// The body.
    pub request: StartRequest,
}

impl StartRequest {
    /// Members per second; 20 by default.
    #[must_use]
    pub fn rate(&self) -> u16 {
        self.rate_per_second.unwrap_or(20)
    }
}

/// Asks for the [`Progress`] of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShowRequest {
    /// The operation.
    pub operation_id: Uuid,
}

/// Stops an operation; members that are done stay done. The reply is its [`Progress`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopRequest {
    /// The operation.
    pub operation_id: Uuid,
    /// The requester, who is recorded with the operation.
    pub who: String,
}

/// Asks for the latest [`Operations`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct ListRequest {}

/// The reply of `operation.list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// The latest operations, newest first.
    pub operations: Vec<Overview>,
}

/// An operation without its members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// Its id.
    pub operation_id: Uuid,
    /// The name of its [`Action`].
    pub action: String,
    /// `running`, `finished` or `stopped`.
    pub state: String,
    /// Why it stopped early.
    pub stop_reason: Option<String>,
    /// Why it was requested.
    pub reason: String,
    /// The requester.
    pub requested_by: String,
    /// When it was requested.
    #[serde(with = "rfc3339")]
    pub requested_at: OffsetDateTime,
    /// When it finished or stopped.
    #[serde(default, with = "rfc3339::option")]
    pub finished_at: Option<OffsetDateTime>,
}

/// An operation with the outcomes of its members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The fields that `operation.list` returns too.
    #[serde(flatten)]
    pub overview: Overview,
    /// Members per second.
    #[serde(default)]
    pub rate_per_second: i32,
    /// The number of members.
    #[serde(default)]
    pub total: i64,
    /// How many members have each outcome; unfinished ones have none.
    #[serde(default)]
    pub outcomes: BTreeMap<String, i64>,
    /// The first members that did not succeed.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
}

/// A member that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The id of the dead letter, or the sequence of the outbox row.
    pub member: i64,
    /// Its event.
    pub event_id: Uuid,
    /// The subscriber of a dead letter.
    pub subscriber: Option<String>,
    /// `failed`, `waits` or `refused`.
    pub outcome: String,
    /// The reason for the outcome.
    pub detail: Option<String>,
}
