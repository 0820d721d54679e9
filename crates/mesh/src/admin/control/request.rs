//! Parses control requests, and maps their errors to HTTP-style status codes.

use serde::de::DeserializeOwned;

use crate::handler::failure::Failure;
use crate::outbox::PublishError;
use crate::store::operation::OperationError;

const LINE_CHARS_MAX: usize = 1_000;

/// The reason why a control request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// The request is malformed.
    #[error("{0}")]
    Bad(String),
    /// The requested resource does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request does not match its preview, or the preview is out of date.
    #[error("{0}")]
    Conflict(String),
    /// An internal error; a retry may succeed.
    #[error("{0}")]
    Failed(String),
}

impl Refused {
    pub(super) const fn code(&self) -> usize {
        match self {
            Self::Bad(_) => 400,
            Self::NotFound(_) => 404,
            Self::Conflict(_) => 409,
            Self::Failed(_) => 500,
        }
    }

    /// The reply exceeds the server's `max_payload`.
    pub(super) fn too_large(limit: usize) -> Self {
        Self::Bad(format!("the answer is larger than the server's max_payload of {limit} bytes: ask for less"))
    }

    pub(super) fn failed(error: &(dyn std::error::Error + 'static)) -> Self {
        tracing::warn!(error, "a control request failed");
        Self::Failed(crate::base::errors::describe(error))
    }
}

impl From<sqlx::Error> for Refused {
    fn from(error: sqlx::Error) -> Self {
        Self::failed(&error)
    }
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Reject(_) => Self::Bad(failure.to_string()),
            _ => Self::Failed(failure.to_string()),
        }
    }
}

impl From<PublishError> for Refused {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Held { .. } => Self::Conflict(error.to_string()),
            _ => Self::Bad(error.to_string()),
        }
    }
}

impl From<OperationError> for Refused {
    fn from(error: OperationError) -> Self {
        let text = error.to_string();
        match error {
            OperationError::Unknown(_) => Self::NotFound(text),
            OperationError::Incomplete(_) | OperationError::TooLong => Self::Bad(text),
            OperationError::UnknownToken(_)
            | OperationError::Expired
            | OperationError::Changed
            | OperationError::Taken(_) => Self::Conflict(text),
            OperationError::Database(_) | OperationError::Bucket(_) => Self::failed(&error),
        }
    }
}

/// Parses a request body. An empty body is read as `{}`.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    let body = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| Refused::Bad(format!("the request cannot be read: {error}")))
}

/// Fits an error into a header: one line, of bounded length, because an error may quote a request of any size.
pub(super) fn line(text: &str) -> String {
    text.replace(['\r', '\n'], " ").chars().take(LINE_CHARS_MAX).collect()
}
