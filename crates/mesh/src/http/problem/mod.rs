//! HTTP errors as RFC 9457 problem details.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use envelope::ContextError;
use serde::Serialize;

use crate::PublishError;
use crate::base::errors::describe;
use crate::base::queue::Overloaded;
use crate::base::redaction::for_log;
use crate::handler::tx::deferred::DeferError;
use crate::handler::tx::scheduling::OutboxError;
use crate::postgres::errors::{is_cancelled, is_conflict, is_locked, is_outage, is_serialization_failure};

mod kind;

pub(super) use kind::ProblemType;

/// Media type of a problem.
pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// Namespace of our problem types.
const TYPE_ROOT: &str = "urn:mesh:problem:";

/// The `Retry-After` of a 503.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// An error response, sent as RFC 9457 problem details.
///
/// `?` converts a database error: a conflict with another transaction retries the operation, an unavailable database gives
/// 503 with `Retry-After`, and anything else gives 500, with the cause in the log but not in the response.
///
/// # Examples
/// ```
/// use sagamesh::http::{FieldError, Problem};
///
/// let problem = Problem::invalid(vec![FieldError::new("seats", "must be at least 1")]);
/// assert_eq!(problem.status().as_u16(), 422);
/// ```
#[derive(Debug, Clone)]
pub struct Problem {
    status: StatusCode,
    kind: ProblemType,
    detail: String,
    instance: Option<String>,
    errors: Vec<FieldError>,
    retry_after: Option<Duration>,
    race: Option<Race>,
    source: Option<Arc<anyhow::Error>>,
}

/// An invalid field of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FieldError {
    /// The field's path, such as `lines[0].quantity`, or the name of a parameter or header.
    pub field: String,
    /// The reason why the field is invalid.
    pub detail: String,
}

/// A race with another transaction that this one lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Race {
    /// A serialization failure, which a rerun from a fresh read resolves.
    Serialization,
    Deadlock,
    /// A lock was not granted in time. A rerun would only wait for it again.
    LockTimeout,
    /// A unique violation. If a rerun hits it again, it was not a race.
    UniqueKey,
    /// The answer to a COMMIT was lost. The idempotency key tells the next run whether it happened.
    UnknownCommit,
}

impl FieldError {
    /// An error at `field`.
    pub fn new(field: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { field: field.into(), detail: detail.into() }
    }
}

impl Problem {
    pub(super) fn new(status: StatusCode, kind: ProblemType, detail: impl Into<String>) -> Self {
        Self {
            status,
            kind,
            detail: detail.into(),
            instance: None,
            errors: Vec::new(),
            retry_after: None,
            race: None,
            source: None,
        }
    }

    /// 404: the resource does not exist.
    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, ProblemType::NotFound, detail)
    }

    /// 409: the resource's state does not allow the request.
    pub fn conflict(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, ProblemType::Conflict, detail)
    }

    /// 422: the request is well-formed, but some fields are invalid.
    #[must_use]
    pub fn invalid(errors: Vec<FieldError>) -> Self {
        let detail = match errors.as_slice() {
            [only] => format!("{}: {}", only.field, only.detail),
            several => format!("{} fields of the request are invalid", several.len()),
        };
        Self { errors, ..Self::new(StatusCode::UNPROCESSABLE_ENTITY, ProblemType::Invalid, detail) }
    }

    /// 400: the request is malformed.
    pub fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ProblemType::BadRequest, detail)
    }

    /// 503 with `Retry-After`: the service is temporarily unavailable.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ProblemType::Unavailable, detail).retry_after(RETRY_AFTER)
    }

    /// 500: an internal error. The cause is logged.
    pub fn internal(cause: impl Into<anyhow::Error>) -> Self {
        let problem = Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            ProblemType::Internal,
            "the request failed inside the service",
        );
        problem.caused_by(cause)
    }

    /// 500 for a panic. Its message goes to the log.
    #[expect(clippy::needless_pass_by_value, reason = "what a caught panic comes as")]
    pub(super) fn panicked(panic: Box<dyn Any + Send>) -> Self {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Self::internal(anyhow::anyhow!("a handler panicked: {}", text.unwrap_or("no message")))
    }

    /// Adds an invalid field.
    #[must_use]
    pub fn with_field(mut self, field: impl Into<String>, detail: impl Into<String>) -> Self {
        self.errors.push(FieldError::new(field, detail));
        self
    }

    /// The status of the reply.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    pub(super) fn at(mut self, instance: impl Into<String>) -> Self {
        self.instance = Some(instance.into());
        self
    }

    /// 503 for a request whose COMMIT got no response.
    pub(super) fn outcome_unknown() -> Self {
        let detail = "the connection to the database was lost during the commit, so the request may have been done; with an \
                      Idempotency-Key it can be repeated safely";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ProblemType::OutcomeUnknown, detail).retry_after(RETRY_AFTER)
    }

    /// This failure, of a request whose COMMIT got no response. A refusal stays, because the request's key has decided then.
    pub(super) fn in_doubt(self) -> Self {
        if self.status.is_server_error() { Self { source: self.source, ..Self::outcome_unknown() } } else { self }
    }

    pub(super) fn lost(mut self, race: Race) -> Self {
        self.race = Some(race);
        self
    }

    pub(super) fn race(&self) -> Option<Race> {
        self.race
    }

    /// The cause, for the log.
    pub(super) fn cause(&self) -> Option<&anyhow::Error> {
        self.source.as_deref()
    }

    /// Masks the values of the request's JSON `input` in the cause.
    pub(super) fn masking(self, input: &[u8]) -> Self {
        let Some(cause) = self.cause() else { return self };
        let masked = for_log(&describe(&**cause), input, "");
        self.caused_by(anyhow::anyhow!(masked))
    }

    fn caused_by(mut self, cause: impl Into<anyhow::Error>) -> Self {
        self.source = Some(Arc::new(cause.into()));
        self
    }

    pub(super) fn document(&self) -> Document<'_> {
        Document {
            kind: format!("{TYPE_ROOT}{}", self.kind.slug()),
            title: self.status.canonical_reason().unwrap_or("Error"),
            status: self.status.as_u16(),
            detail: &self.detail,
            instance: self.instance.as_deref(),
            errors: &self.errors,
        }
    }
}

/// RFC 9457 problem details.
#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Problem))]
pub(super) struct Document<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    status: u16,
    detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    instance: Option<&'a str>,
    /// The invalid fields.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    errors: &'a [FieldError],
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // A document of strings and numbers always serialises; an empty body would still carry the status.
        let body = serde_json::to_vec(&self.document()).unwrap_or_default();
        let mut response = (self.status, [(header::CONTENT_TYPE, MEDIA_TYPE)], body).into_response();
        if let Some(delay) = self.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(delay.as_secs()));
        }
        if self.kind == ProblemType::Unauthorized {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The outermost layer names the instance and logs the cause.
        response.extensions_mut().insert(self);
        response
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.status, self.detail)
    }
}

impl std::error::Error for Problem {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|cause| &**cause as &(dyn std::error::Error + 'static))
    }
}

impl From<sqlx::Error> for Problem {
    fn from(error: sqlx::Error) -> Self {
        if is_outage(&error) {
            return Self::unavailable("the database does not answer").caused_by(error);
        }
        if is_cancelled(&error) {
            return Self::unavailable("the database took too long").caused_by(error);
        }
        let race = is_conflict(&error).then(|| {
            let unique = error.as_database_error().is_some_and(sqlx::error::DatabaseError::is_unique_violation);
            if unique {
                Race::UniqueKey
            } else if is_serialization_failure(&error) {
                Race::Serialization
            } else if is_locked(&error) {
                Race::LockTimeout
            } else {
                Race::Deadlock
            }
        });
        Self { race, ..Self::internal(error) }
    }
}

impl From<Overloaded> for Problem {
    fn from(_: Overloaded) -> Self {
        Self::unavailable("the service has more work than it can do")
    }
}

impl From<PublishError> for Problem {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::TooLarge { .. } => {
                let detail = "the request is too large to be published as an event";
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, ProblemType::TooLarge, detail).caused_by(error)
            }
            PublishError::Context(error) => error.into(),
            PublishError::Held { .. } => {
                Self::conflict("this is held after a rollback of the database, until an operator has settled it")
                    .caused_by(error)
            }
            _ => Self::internal(error),
        }
    }
}

impl From<OutboxError> for Problem {
    fn from(error: OutboxError) -> Self {
        match error {
            OutboxError::Refused(error) => error.into(),
            OutboxError::Database(error) => error.into(),
        }
    }
}

impl From<DeferError> for Problem {
    fn from(error: DeferError) -> Self {
        match error {
            DeferError::Database(error) => error.into(),
            DeferError::Rows { .. } => Self::internal(error),
        }
    }
}

impl From<ContextError> for Problem {
    fn from(error: ContextError) -> Self {
        match error {
            ContextError::Invalid(_) | ContextError::TooLarge => Self::bad_request(error.to_string()),
            _ => Self::internal(error),
        }
    }
}

impl From<anyhow::Error> for Problem {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast::<Self>().or_else(|error| error.downcast::<sqlx::Error>().map(Self::from)) {
            Ok(problem) => problem,
            Err(error) => match error.downcast::<PublishError>() {
                Ok(error) => error.into(),
                Err(error) => Self::internal(error),
            },
        }
    }
}

#[cfg(test)]
mod tests;
