//! Encodes an event's body for the wire.

use serde::Serialize;

use crate::profile::{self, ProfileError};

/// Why an event cannot be published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The type cannot be written as JSON.
    #[error("the event cannot be written as JSON: {0}")]
    Serialize(String),
    /// The JSON is outside the profile, or too large.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// The body contains a null. Publishers omit unknown values instead.
    #[error("null at byte {0}: omit the field instead")]
    Null(usize),
}

/// Serialises the body of an event that has no [`Event`](crate::Event) type, such as an older version.
///
/// # Errors
/// As [`encode`](crate::encode()).
pub fn encode_body(body: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
    let body = serde_json::to_vec(body).map_err(|error| EncodeError::Serialize(error.to_string()))?;
    match profile::scan(&body, crate::BODY_BYTES_MAX)?.first_null {
        Some(at) => Err(EncodeError::Null(at)),
        None => Ok(body),
    }
}

#[cfg(test)]
mod tests;
