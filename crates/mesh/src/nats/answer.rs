//! What an error that a stream answers says about a message. Pure.

use async_nats::jetstream::context::PublishError;
use async_nats::jetstream::{Error, ErrorCode};

/// Errors that come with a 4xx status and still say nothing about the message.
const PASSING: [ErrorCode; 5] = [
    ErrorCode::ACCOUNT_RESOURCES_EXCEEDED,
    ErrorCode::STREAM_NOT_FOUND,
    // The subject belongs to another stream: the set-up is wrong, not the fact.
    ErrorCode::STREAM_NOT_MATCH,
    ErrorCode::STREAM_SEALED,
    // The first copy of the message is still being replicated.
    ErrorCode(10158),
];

/// Whether it passes without a change to the message: 5xx does (no space, no leader), and so do a few others.
pub(crate) fn passes(error: &Error) -> bool {
    error.code() >= 500 || error.code() == 429 || PASSING.contains(&error.error_code())
}

/// What the stream itself said about a publish, if it was the stream that refused it.
pub(crate) fn server_error(error: &PublishError) -> Option<&Error> {
    std::error::Error::source(error)?.downcast_ref()
}
