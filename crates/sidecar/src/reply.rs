//! Interprets the status of a program's reply.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use sagamesh::Failure;
use sagamesh::remote::Thrown;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::events::encoding;

/// The delay after a 429 without `Retry-After`.
const BUSY_DELAY: Duration = Duration::from_secs(1);
/// Client errors that a rollout, a changed secret or a race can cause, whatever the event is.
const TRANSIENT: [u16; 8] = [401, 403, 404, 405, 408, 409, 425, 429];
/// How much of a stack is kept.
const STACK_CHARS_MAX: usize = 4_000;

pub(crate) fn verdict(
    status: StatusCode,
    headers: &HeaderMap,
    excerpt: &[u8],
    now: OffsetDateTime,
) -> Result<(), Failure> {
    if status.is_success() {
        return Ok(());
    }
    let excerpt = encoding(headers).map_or_else(
        || String::from_utf8_lossy(excerpt).replace(char::is_control, " "),
        |encoding| format!("a body in {encoding:.40}"),
    );
    let detail = if status.is_redirection() { "redirects are not followed" } else { excerpt.trim() };
    let message = format!("the program answered {status}{}{detail}", if detail.is_empty() { "" } else { ": " });
    let error = anyhow::Error::msg(Thrown { message, stack: stack(headers) });
    if status.is_client_error() && !TRANSIENT.contains(&status.as_u16()) {
        return Err(Failure::Reject(error));
    }
    if status == StatusCode::TOO_MANY_REQUESTS && headers.contains_key("mesh-conflict") {
        return Err(Failure::lost_conflict(error));
    }
    // A bare 503 uses an attempt: a proxy answers so for a program that this event has crashed.
    let is_busy = status == StatusCode::TOO_MANY_REQUESTS;
    Err(match retry_after(headers, now) {
        Some(delay) => Failure::retry_after(delay, error),
        None if is_busy => Failure::retry_after(BUSY_DELAY, error),
        None => Failure::Retry(error),
    })
}

/// Reads `Mesh-Stack`, which is text in base64. It is no part of the body, which an older sidecar takes for the error.
fn stack(headers: &HeaderMap) -> Option<String> {
    let bytes = STANDARD.decode(headers.get("mesh-stack")?).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let printable = text.chars().filter(|letter| *letter == '\n' || !letter.is_control());
    Some(String::from_iter(printable.take(STACK_CHARS_MAX))).filter(|stack| !stack.is_empty())
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: OffsetDateTime) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || Some((OffsetDateTime::parse(value, &Rfc2822).ok()? - now).try_into().unwrap_or_default());
    value.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())])
    }

    #[test]
    fn a_stack_is_printable_and_bounded_or_else_ignored() {
        let read = |bytes: &[u8]| stack(&headers("mesh-stack", &STANDARD.encode(bytes)));
        assert_eq!(read(b"at a\0\r\nat b\xff").as_deref(), Some("at a\nat b\u{fffd}"));
        assert_eq!(read(&[b'a'; 9_000]).map(|stack| stack.len()), Some(STACK_CHARS_MAX));
        assert_eq!(read(b""), None);
        assert_eq!(stack(&headers("mesh-stack", "no base64")), None);
    }

    #[test]
    fn the_status_decides() {
        let now = time::macros::datetime!(2026-01-05 12:00 UTC);
        for (statuses, retry_after, expected) in [
            (&[200, 202, 204][..], "7", "done"),
            (&[400, 410, 413, 415, 422], "7", "reject"),
            (&[301, 307, 401, 404, 408, 409, 500, 502, 503, 504], "", "retry"),
            (&[503], "soon", "retry"),
            (&[429], "soon", "1s"),
            (&[429, 500, 503], "120", "120s"),
            (&[503], "Mon, 05 Jan 2026 12:01:30 GMT", "90s"),
            (&[503], "Sun, 04 Jan 2026 12:00:00 GMT", "100ms"),
            (&[503], "18446744073709551615", "86400s"),
        ] {
            for status in statuses.iter().map(|code| StatusCode::from_u16(*code).unwrap()) {
                let found = match verdict(status, &headers("retry-after", retry_after), b"", now) {
                    Ok(()) => "done".to_owned(),
                    Err(Failure::Reject(_)) => "reject".to_owned(),
                    Err(other) => other.requested_delay().map_or("retry".to_owned(), |delay| format!("{delay:?}")),
                };
                assert_eq!(found, expected, "{status} {retry_after}");
            }
        }
    }
}
