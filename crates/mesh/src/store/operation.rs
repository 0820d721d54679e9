//! Limits and errors that both stores share for operations on dead letters.

use protocol::act::TEXT_CHARS_MAX;
use protocol::operation::{Action, StartRequest};
use protocol::subscriber::{Pause, Resume};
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
    #[error("`reason` and `who` may have at most {TEXT_CHARS_MAX} characters each")]
    TooLong,
    #[error("the database request failed")]
    Database(#[from] sqlx::Error),
    #[error("the bucket request failed")]
    Bucket(#[from] KvError),
}

/// How many unsuccessful members are shown with their error.
pub(crate) const TROUBLES_MAX: i64 = 20;

/// The maximum number of operations listed.
pub(crate) const LISTED_MAX: i64 = 50;

/// Trims and truncates text, and replaces NUL, so that both stores accept it.
pub(crate) fn sanitize_reason(text: &str) -> String {
    text.trim().replace('\0', "\u{fffd}").chars().take(TEXT_CHARS_MAX).collect()
}

/// How many event ids of the dead letters that wait behind one are shown.
pub(crate) const BEHIND_MAX: i64 = 50;

/// An operator's change of whether a subscriber runs.
#[derive(Debug, Clone)]
pub(crate) enum PauseChange {
    Pause(Pause),
    Resume(Resume),
}

/// Refuses a request that would leave no record of who asked and why, or only a part of it.
pub(crate) fn require_record(who: &str, reason: &str) -> Result<(), OperationError> {
    if reason.trim().is_empty() || who.trim().is_empty() {
        return Err(OperationError::Incomplete("`reason` and `who` are required"));
    }
    require_room(who, reason)
}

/// Refuses a name or a reason that is too long to be stored whole.
pub(crate) fn require_room(who: &str, reason: &str) -> Result<(), OperationError> {
    let fits = |text: &str| text.trim().chars().count() <= TEXT_CHARS_MAX;
    if fits(who) && fits(reason) { Ok(()) } else { Err(OperationError::TooLong) }
}

/// Refuses a request that would leave no record, or would never finish.
pub(super) fn validate(request: &StartRequest) -> Result<(), OperationError> {
    require_record(&request.who, &request.reason)?;
    if request.rate_per_second == Some(0) {
        return Err(OperationError::Incomplete("`rate_per_second` is at least 1"));
    }
    Ok(())
}
