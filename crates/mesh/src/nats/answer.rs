//! Classifies a stream's publish errors as transient or permanent. No I/O.

use async_nats::jetstream::context::PublishError;
use async_nats::jetstream::{Error, ErrorCode};

/// Errors that have a 4xx status but are not caused by the message.
const TRANSIENT: [ErrorCode; 5] = [
    ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
    ErrorCode::STREAM_NOT_FOUND,
    // The subject belongs to another stream: the set-up is wrong, not the event.
    ErrorCode::STREAM_NOT_MATCH,
    ErrorCode::STREAM_SEALED,
    // The first copy of the message is still being replicated.
    ErrorCode(10158),
];

/// Whether the error is transient, so that the same message may succeed later: 5xx (no space, no leader) and a few others.
pub(crate) fn passes(error: &Error) -> bool {
    error.code() >= 500 || error.code() == 429 || TRANSIENT.contains(&error.error_code())
}

/// Returns the server's error, if the stream itself rejected the publish.
pub(crate) fn server_error(error: &PublishError) -> Option<&Error> {
    std::error::Error::source(error)?.downcast_ref()
}
