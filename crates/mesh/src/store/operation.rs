//! Limits and errors that both stores share for operations on dead letters.

use control::operation::{Action, StartRequest};
use uuid::Uuid;

use crate::nats::bucket::KvError;

/// How long finished operations can be looked at.
pub(crate) const RETENTION_DAYS: i32 = 90;

/// Why an operation is not done.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OperationError {
    /// It was never given out, was acted upon, or is of another action.
    #[error("no {} goes by this token: ask for a preview first", .0.as_str())]
    UnknownToken(Action),
    #[error("the token has expired: ask for a preview again")]
    Expired,
    /// Doing it to what is there now is not what was agreed to.
    #[error("the set has changed since the preview: ask for a preview again")]
    Changed,
    #[error("operation {0} is another one: choose a new id")]
    Taken(Uuid),
    #[error("there is no operation {0}")]
    Unknown(Uuid),
    #[error("{0}")]
    Incomplete(&'static str),
    #[error("the database did not do it")]
    Database(#[from] sqlx::Error),
    #[error("the bucket did not do it")]
    Bucket(#[from] KvError),
}

/// Members that are shown with what is wrong with them.
pub(crate) const TROUBLES_MAX: i64 = 20;

/// Operations that are listed.
pub(crate) const LISTED_MAX: i64 = 50;

/// Longest reason and name that are kept.
const WORDS_MAX: usize = 500;

/// As text that every memory takes.
pub(crate) fn words(text: &str) -> String {
    text.trim().replace('\0', "\u{fffd}").chars().take(WORDS_MAX).collect()
}

/// Letters that wait behind one, by fact, that are shown.
pub(crate) const BEHIND_MAX: i64 = 50;

/// Refuses a request that would leave no record of who asked and why, or would never finish.
pub(super) fn validate(request: &StartRequest) -> Result<(), OperationError> {
    if request.reason.trim().is_empty() || request.who.trim().is_empty() {
        return Err(OperationError::Incomplete("`reason` and `who` say why and for whom it is done"));
    }
    if request.rate_per_second == Some(0) {
        return Err(OperationError::Incomplete("`rate_per_second` is at least 1"));
    }
    Ok(())
}
