//! How a handler says that it could not do its work, and what that means for the delivery.

use std::fmt;

use crate::nats::bucket::KvError;
use crate::outbox::PublishError;
use crate::postgres::errors::{database_error, is_cancelled, is_conflict, is_outage};

/// Why a handler did not settle its fact.
///
/// `?` on any error means *retry*; [`OrReject::or_reject`] means *give this delivery up now*. So does `?` on a fact that
/// cannot be published: it would be refused again. A handler that has nothing to
/// do says so with [`Handled::NoEffect`](crate::Handled::NoEffect).
#[derive(Debug)]
pub enum Failure {
    /// Run the handler again, after a back-off. Counts as an attempt unless the cause is an outage of the database.
    Retry(anyhow::Error),
    /// Run the handler again soon: another transaction changed the same aggregate. Uses up no attempt.
    Conflict(anyhow::Error),
    /// Something that every delivery needs cannot be reached: deliver nothing until it answers
    /// [`Subscriber::probe`](crate::Subscriber::probe), then run the handler again. Uses up no attempt.
    Outage(anyhow::Error),
    /// Trying again cannot help: keep the fact as a dead letter.
    Reject(anyhow::Error),
}

impl Failure {
    /// What went wrong.
    pub(crate) fn error(&self) -> &anyhow::Error {
        let (Self::Retry(error) | Self::Conflict(error) | Self::Outage(error) | Self::Reject(error)) = self;
        error
    }
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        match (database_error(&error), kv_error(&error)) {
            (Some(database), _) if is_conflict(database) => Self::Conflict(error),
            (_, Some(KvError::Conflict { .. })) => Self::Conflict(error),
            (_, Some(KvError::Unavailable { .. })) => Self::Outage(error),
            _ if publish_error(&error).is_some() => Self::Reject(error),
            _ => Self::Retry(error),
        }
    }
}

/// The bucket's error under an error, likewise.
fn kv_error(error: &anyhow::Error) -> Option<&KvError> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Why a fact was refused, likewise.
pub(crate) fn publish_error(error: &anyhow::Error) -> Option<&PublishError> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The alternate form prints the chain of causes on one line.
        write!(f, "{:#}", self.error())
    }
}

/// Turns an error into "give this delivery up now".
pub trait OrReject<T> {
    /// Maps an error to [`Failure::Reject`]; an outage of the database or a bucket stays one, and a statement that ran out of
    /// time is tried again.
    ///
    /// # Errors
    /// [`Failure::Reject`] with the error as its cause.
    fn or_reject(self) -> Result<T, Failure>;
}

impl<T, E: Into<anyhow::Error>> OrReject<T> for Result<T, E> {
    fn or_reject(self) -> Result<T, Failure> {
        self.map_err(|error| {
            let error = error.into();
            // These say nothing about the work, so there is nothing to give up.
            match (database_error(&error), kv_error(&error)) {
                (Some(database), _) if is_outage(database) || is_cancelled(database) => Failure::Retry(error),
                (_, Some(KvError::Unavailable { .. })) => Failure::Outage(error),
                _ => Failure::Reject(error),
            }
        })
    }
}
