//! Reads a request body, checks it against the JSON profile and deserializes it. Errors name the invalid field.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use envelope::ProfileError;
use envelope::profile::{self, Violation};
use futures_util::StreamExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::locate::field_at;
use super::problem::ProblemType;
use super::{BODY_BYTES_MAX, FieldError, Problem};

/// How long a client may take to send its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How much of an oversized body is read and discarded, so that the client can receive the 413.
const DISCARDED_BYTES_MAX: usize = 16 * BODY_BYTES_MAX;

/// The body type of an operation without a body. Accepts an empty body or an empty object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoBody {}

/// A deserialized body.
#[derive(Debug)]
pub(super) struct Parsed<T> {
    /// The typed value.
    pub(super) value: T,
    /// The JSON. Its text is canonical: sorted fields, no whitespace, no unnecessary escapes.
    pub(super) json: Value,
}

/// Reads the whole body.
pub(super) async fn read(body: Body) -> Result<Bytes, Problem> {
    let late = |_| Problem::new(StatusCode::REQUEST_TIMEOUT, ProblemType::Timeout, "the body did not arrive in time");
    tokio::time::timeout(READ_TIMEOUT, collect(body)).await.map_err(late)?
}

/// Buffers the body. A client that is still sending misses the response if the connection is closed, so bytes beyond the limit
/// are read and discarded, up to `DISCARDED_BYTES_MAX`.
async fn collect(body: Body) -> Result<Bytes, Problem> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    let mut received = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| Problem::bad_request(format!("the body could not be read: {error}")))?;
        received += chunk.len();
        if received <= BODY_BYTES_MAX {
            bytes.extend_from_slice(&chunk);
        } else if received > DISCARDED_BYTES_MAX {
            break;
        }
    }
    if received > BODY_BYTES_MAX { Err(too_large(BODY_BYTES_MAX)) } else { Ok(bytes.into()) }
}

fn too_large(limit: usize) -> Problem {
    let detail = format!("the body has more than {limit} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, ProblemType::TooLarge, detail)
}

/// Deserializes a body. An empty body is read as `{}`, for operations that need no input.
pub(super) fn parse<T: DeserializeOwned>(headers: &HeaderMap, bytes: &[u8]) -> Result<Parsed<T>, Problem> {
    if bytes.is_empty() {
        let value = serde_json::from_str("{}")
            .map_err(|_| Problem::bad_request("the body is empty, expected a JSON object"))?;
        return Ok(Parsed { value, json: Value::Object(serde_json::Map::new()) });
    }
    check_encoding(headers)?;
    check_content_type(headers)?;
    profile::check_within(bytes, super::BODY_BYTES_MAX).map_err(|error| broken_profile(&error, bytes))?;
    let value = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(bytes)).map_err(mistyped)?;
    // serde_json sorts maps by key unless its feature `preserve_order` is enabled, which the build checks.
    let json = serde_json::from_slice(bytes).map_err(Problem::internal)?;
    Ok(Parsed { value, json })
}

/// Rejects compressed bodies explicitly, so that they are not reported as malformed JSON.
fn check_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    for (name, plain) in [(header::CONTENT_ENCODING, "identity"), (header::TRANSFER_ENCODING, "chunked")] {
        let given: Vec<_> =
            headers.get_all(&name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        let mut codings = given.iter().flat_map(|value| value.split(',')).map(str::trim);
        if let Some(coding) = codings.find(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(plain)) {
            let detail = format!("{name} {coding:?} is not supported: send the body uncompressed");
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, ProblemType::MediaType, detail));
        }
    }
    Ok(())
}

/// `application/json`, or a type that is JSON by its suffix, in UTF-8.
fn check_content_type(headers: &HeaderMap) -> Result<(), Problem> {
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut parts = given.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default().to_ascii_lowercase();
    let is_json = media_type == "application/json"
        || media_type.strip_prefix("application/").is_some_and(|rest| rest.ends_with("+json"));
    let charset = parts.filter_map(|part| part.split_once('=')).find(|(name, _)| name.eq_ignore_ascii_case("charset"));
    let is_utf8 = charset.is_none_or(|(_, charset)| charset.trim_matches('"').eq_ignore_ascii_case("utf-8"));
    if is_json && is_utf8 {
        return Ok(());
    }
    let detail = "the content type must be application/json in UTF-8";
    Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, ProblemType::MediaType, detail))
}

/// Maps a profile error: 413 for size, 400 for malformed JSON, 422 for JSON that not every consumer could represent.
fn broken_profile(error: &ProfileError, bytes: &[u8]) -> Problem {
    let member = || field_at(&String::from_utf8_lossy(bytes), error.offset);
    match &error.violation {
        Violation::TooLarge(_) => too_large(envelope::BODY_BYTES_MAX),
        Violation::DuplicateKey(_) | Violation::Nul | Violation::LoneSurrogate | Violation::NumberRange => {
            Problem::invalid(vec![FieldError::new(member(), error.violation.to_string())])
        }
        _ => Problem::bad_request(error.to_string()),
    }
}

/// Builds the problem for a mistyped, missing or unknown field.
fn mistyped(error: serde_path_to_error::Error<serde_json::Error>) -> Problem {
    let path = error.path().to_string();
    let text = error.into_inner().to_string();
    // The parser's position means nothing to a caller who built the text with a library.
    let detail = text.rsplit_once(" at line ").map_or(text.as_str(), |(detail, _)| detail);
    let field = match quoted_field(detail) {
        // For a missing field the path ends at the enclosing object; for an unknown field, at the field itself.
        Some(name) if path == "." => name.to_owned(),
        Some(name) if path != name && !path.ends_with(&format!(".{name}")) => format!("{path}.{name}"),
        _ => path,
    };
    Problem::invalid(vec![FieldError::new(field, detail)])
}

/// Extracts the name of a missing, unknown or duplicate field from a serde error message.
fn quoted_field(detail: &str) -> Option<&str> {
    let rest = ["missing field `", "unknown field `", "duplicate field `"]
        .iter()
        .find_map(|prefix| detail.strip_prefix(prefix))?;
    rest.split('`').next()
}

#[cfg(test)]
mod tests;
