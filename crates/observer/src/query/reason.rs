//! Checks the reason that an operator gives for an act.

use protocol::act::TEXT_CHARS_MAX;

use crate::error::Error;

/// The reason as it is recorded.
pub(super) fn required(reason: &str) -> Result<&str, Error> {
    match optional(reason)? {
        "" => Err(Error::invalid("reason", "say why, for the record: spaces alone are not enough")),
        reason => Ok(reason),
    }
}

/// The same, for a reason that may be empty.
pub(super) fn optional(reason: &str) -> Result<&str, Error> {
    let reason = reason.trim();
    let length = reason.chars().count();
    if length > TEXT_CHARS_MAX {
        return Err(Error::invalid("reason", format!("it has {length} characters, and may have {TEXT_CHARS_MAX}")));
    }
    Ok(reason)
}
