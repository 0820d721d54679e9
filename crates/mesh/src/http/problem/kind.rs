//! The types of problems.

/// The types of problems. `docs/errors.md` tells clients what to do about each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::http) enum ProblemType {
    /// The request cannot be understood.
    BadRequest,
    /// The token is missing or wrong.
    Unauthorized,
    /// The resource does not exist.
    NotFound,
    /// The path does not take the method.
    MethodNotAllowed,
    /// The body did not arrive in time.
    Timeout,
    /// The resource is in a state that does not allow it.
    Conflict,
    /// The first request with this idempotency key has not ended.
    RequestInProgress,
    /// The request with this idempotency key is done, perhaps for another caller.
    ReplyWithheld,
    /// The body, or an event that it causes, is too large.
    TooLarge,
    /// The body's content type or encoding is not supported.
    MediaType,
    /// Well-formed, but some fields are invalid.
    Invalid,
    /// The idempotency key belongs to another request.
    IdempotencyKeyReused,
    /// A fault of the service.
    Internal,
    /// The service is temporarily unavailable.
    Unavailable,
    /// The request may have been committed.
    OutcomeUnknown,
}

impl ProblemType {
    /// Its name below `urn:mesh:problem:`.
    pub(super) const fn slug(self) -> &'static str {
        match self {
            Self::BadRequest => "bad-request",
            Self::Unauthorized => "unauthorized",
            Self::NotFound => "not-found",
            Self::MethodNotAllowed => "method-not-allowed",
            Self::Timeout => "timeout",
            Self::Conflict => "conflict",
            Self::RequestInProgress => "request-in-progress",
            Self::ReplyWithheld => "reply-withheld",
            Self::TooLarge => "too-large",
            Self::MediaType => "media-type",
            Self::Invalid => "invalid",
            Self::IdempotencyKeyReused => "idempotency-key-reused",
            Self::Internal => "internal",
            Self::Unavailable => "unavailable",
            Self::OutcomeUnknown => "outcome-unknown",
        }
    }
}
