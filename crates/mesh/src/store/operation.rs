//! Limits and errors that both stores share for operations on dead letters.

use control::operation::{Action, StartRequest};
use uuid::Uuid;

use crate::nats::bucket::KvError;

/// How long finished operations are retained.
pub(crate) const RETENTION_DAYS: i32 = 90;

/// The reason why an operation was rejected or failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperationError {
    /// The token was never issued, was already used, or is for another action.
    #[error("no {} has this token: ask for a preview first", .0.as_str())]
    UnknownToken(Action),
    #[error("the token has expired: ask for a preview again")]
    Expired,
    /// The dead letters no longer match the preview.
    #[error("the set has changed since the preview: ask for a preview again")]
    Changed,
    #[error("operation {0} already exists for another request: choose a new id")]
    Taken(Uuid),
    #[error("there is no operation {0}")]
    Unknown(Uuid),
    #[error("{0}")]
    Incomplete(&'static str),
    #[error("the database request failed")]
    Database(#[from] sqlx::Error),
    #[error("the bucket request failed")]
    Bucket(#[from] KvError),
}

/// How many unsuccessful members are shown with their error.
pub(crate) const TROUBLES_MAX: i64 = 20;

/// The maximum number of operations listed.
pub(crate) const LISTED_MAX: i64 = 50;

/// The longest reason or name that is stored.
const REASON_CHARS_MAX: usize = 500;

/// Trims and truncates text, and replaces NUL, so that both stores accept it.
pub(crate) fn sanitize_reason(text: &str) -> String {
    text.trim().replace('\0', "\u{fffd}").chars().take(REASON_CHARS_MAX).collect()
}

/// How many event ids of the dead letters that wait behind one are shown.
pub(crate) const BEHIND_MAX: i64 = 50;

/// Refuses a request that would leave no record of who asked and why, or would never finish.
pub(super) fn validate(request: &StartRequest) -> Result<(), OperationError> {
    if request.reason.trim().is_empty() || request.who.trim().is_empty() {
        return Err(OperationError::Incomplete("`reason` and `who` are required"));
    }
    if request.rate_per_second == Some(0) {
        return Err(OperationError::Incomplete("`rate_per_second` is at least 1"));
    }
    Ok(())
}
