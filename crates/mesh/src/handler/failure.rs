//! The error type of handlers, which decides whether a delivery is retried or dead-lettered.

use std::fmt;
use std::time::Duration;

use crate::base::errors::describe;
use crate::base::redaction::{for_log, without_secrets};
use crate::nats::bucket::KvError;
use crate::outbox::PublishError;
use crate::outbox::held::Diverged;
use crate::postgres::errors::{database_error, is_cancelled, is_conflict, is_outage};

/// The error of a handler, which decides what happens to the delivery.
///
/// By default, `?` on an error *retries* the delivery. [`OrReject::or_reject`] *dead-letters* it immediately. So does `?` on
/// a [`PublishError`], because the event would be refused again. A handler that has nothing to do returns
/// [`Handled::NoEffect`](crate::Handled::NoEffect).
///
/// # Examples
/// ```
/// use sagamesh::{Failure, Handled, OrReject, Tx};
///
/// async fn reserve(tx: &mut Tx, seats: &str) -> Result<Handled, Failure> {
///     // A malformed number stays malformed: dead-letter the event.
///     let seats = seats.parse::<i32>().or_reject()?;
///     // A failed statement is retried.
///     sqlx::query("update flight set free_seats = free_seats - $1").bind(seats).execute(&mut *tx).await?;
///     Ok(Handled::Effect)
/// }
///
/// assert!(matches!("two".parse::<i32>().or_reject(), Err(Failure::Reject(_))));
/// ```
#[derive(Debug)]
pub enum Failure {
    /// Retry after a back-off. Counts as an attempt unless the cause is a database outage, or it comes from
    /// [`Failure::retry_after`].
    Retry(anyhow::Error),
    /// Retry soon, because another transaction changed the same aggregate. Does not count as an attempt.
    Conflict(anyhow::Error),
    /// A dependency of every delivery is unavailable. Deliveries pause until [`Subscriber::probe`](crate::Subscriber::probe)
    /// succeeds, then the handler runs again. Does not count as an attempt.
    Outage(anyhow::Error),
    /// A retry cannot help: dead-letter the event.
    Reject(anyhow::Error),
}

/// The shortest requested delay. It keeps a handler that always asks for a retry from running in a tight loop.
const DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest requested delay. It bounds what a provider's faulty `Retry-After` can do.
const DELAY_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Marks a retry that uses no attempt. It travels as the error, because applications match on [`Failure`] exhaustively.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Postponed {
    pub(crate) delay: Duration,
    pub(crate) why: String,
}

/// The message of an error in another language. Its stack stays out of the text, which lists and logs repeat.
#[derive(Debug)]
pub struct Thrown {
    /// The error in one line.
    pub message: String,
    /// A line for each frame.
    pub stack: Option<String>,
}

impl fmt::Display for Thrown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The context of an error whose text quotes a saga's state or a call's result. A log has to mask those too.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Quoting {
    /// The error's whole text.
    text: String,
    input: String,
}

impl Failure {
    /// Asks for a retry after `delay` that uses no attempt, as a provider's `Retry-After` calls for.
    ///
    /// The handler's work is rolled back and the delivery is parked, so the wait survives a restart. Later events of its key wait
    /// behind it; other keys and subscribers continue. The delay is clamped to between 100 ms and a day, and the retry may come
    /// about a second late.
    ///
    /// A handler that has sent SQL in a shared transaction first runs again alone. So make outside calls from a
    /// [`CallSubscriber`](crate::CallSubscriber), whose `Call::attempt` counts every call.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    ///
    /// let failure = sagamesh::Failure::retry_after(Duration::from_secs(30), "the provider answered 429");
    /// assert_eq!(failure.requested_delay(), Some(Duration::from_secs(30)));
    /// ```
    #[must_use]
    pub fn retry_after(delay: Duration, why: impl fmt::Display) -> Self {
        Postponed { delay: delay.clamp(DELAY_MIN, DELAY_MAX), why: without_secrets(&format!("{why:#}")) }.into()
    }

    /// A serialization failure or a deadlock in another program's transaction. The delivery is soon posted again, and is parked if
    /// that keeps happening. It never uses an attempt.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_conflict(why: impl fmt::Display) -> Self {
        Self::Conflict(Postponed { delay: DELAY_MIN, why: without_secrets(&format!("{why:#}")) }.into())
    }

    /// The delay of a failure that comes from [`Failure::retry_after`].
    #[must_use]
    pub fn requested_delay(&self) -> Option<Duration> {
        self.postponed().map(|postponed| postponed.delay)
    }

    pub(crate) fn postponed(&self) -> Option<&Postponed> {
        let Self::Retry(error) = self else { return None };
        error.downcast_ref()
    }

    /// Notes the JSON that the handler was given besides its event, if the text quotes it.
    pub(crate) fn given(self, input: &str) -> Self {
        let text = self.to_string();
        if for_log(&text, input.as_bytes(), "") == text {
            return self;
        }
        let quoting = Quoting { text, input: input.to_owned() };
        match self {
            Self::Retry(error) => Self::Retry(error.context(quoting)),
            Self::Conflict(error) => Self::Conflict(error.context(quoting)),
            Self::Outage(error) => Self::Outage(error.context(quoting)),
            Self::Reject(error) => Self::Reject(error.context(quoting)),
        }
    }

    /// The JSON that [`Failure::given`] has noted.
    pub(crate) fn quoted_input(&self) -> Option<&str> {
        self.error().downcast_ref::<Quoting>().map(|quoting| quoting.input.as_str())
    }

    /// The underlying error.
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
            _ if error.is::<envelope::ContextError>() => Self::Reject(error),
            _ => Self::Retry(error),
        }
    }
}

/// A handler's error with its causes on one line, and without secrets. No other text of it may be stored or sent.
pub(crate) fn text_of(error: &anyhow::Error) -> String {
    match error.downcast_ref() {
        Some(Quoting { text, .. }) => text.clone(),
        None => without_secrets(&describe(&**error)),
    }
}

/// The stack of an error that a program has [thrown](Thrown).
pub(crate) fn stack_of(error: &anyhow::Error) -> Option<&str> {
    error.downcast_ref::<Thrown>()?.stack.as_deref()
}

/// Finds a [`KvError`] in the error's chain of causes.
fn kv_error(error: &anyhow::Error) -> Option<&KvError> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Finds a [`PublishError`] in the error's chain of causes.
pub(crate) fn publish_error(error: &anyhow::Error) -> Option<&PublishError> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Whether a delivery was refused because it could contradict an event that is already in the stream.
pub(crate) fn is_diverged(error: &anyhow::Error) -> bool {
    error.is::<Diverged>() || matches!(publish_error(error), Some(PublishError::Held { .. }))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text_of(self.error()))
    }
}

/// Marks an error as permanent, so that the event is dead-lettered without retries. See [`Failure`] for an example.
pub trait OrReject<T> {
    /// Maps an error to [`Failure::Reject`]. A database or bucket outage is still treated as an outage, and a statement that
    /// timed out is retried.
    ///
    /// # Errors
    /// [`Failure::Reject`] with the error as its cause.
    fn or_reject(self) -> Result<T, Failure>;
}

impl<T, E: Into<anyhow::Error>> OrReject<T> for Result<T, E> {
    fn or_reject(self) -> Result<T, Failure> {
        self.map_err(|error| {
            let error = error.into();
            // Outages and statement timeouts are not the event's fault, so they are never permanent.
            match (database_error(&error), kv_error(&error)) {
                (Some(database), _) if is_outage(database) || is_cancelled(database) => Failure::Retry(error),
                (_, Some(KvError::Unavailable { .. })) => Failure::Outage(error),
                _ => Failure::Reject(error),
            }
        })
    }
}
