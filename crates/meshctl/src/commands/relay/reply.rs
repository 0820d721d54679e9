//! Interprets a program's reply: the verdict in its status, and the events in its body.

use std::time::Duration;

use anyhow::{Context, anyhow};
use mesh::Failure;
use mesh::remote::RepliedEvent;
use percent_encoding::percent_decode;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::base::text;

/// The delay after a 429 or 503 without `Retry-After`.
const BUSY_DELAY: Duration = Duration::from_secs(1);
/// Client errors that a rollout, a changed secret or a race can cause, whatever the event is.
const TRANSIENT: [u16; 8] = [401, 403, 404, 405, 408, 409, 425, 429];

pub(super) fn verdict(
    status: StatusCode,
    headers: &HeaderMap,
    excerpt: &[u8],
    now: OffsetDateTime,
) -> Result<(), Failure> {
    if status.is_success() {
        return Ok(());
    }
    let excerpt = String::from_utf8_lossy(excerpt).replace(char::is_control, " ");
    let detail = if status.is_redirection() { "redirects are not followed" } else { excerpt.trim() };
    let error = anyhow!("the program answered {status}{}{detail}", if detail.is_empty() { "" } else { ": " });
    if status.is_client_error() && !TRANSIENT.contains(&status.as_u16()) {
        return Err(Failure::Reject(error));
    }
    let is_busy = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
    Err(match retry_after(headers, now).or(is_busy.then_some(BUSY_DELAY)) {
        Some(delay) => Failure::retry_after(delay, error),
        None => Failure::Retry(error),
    })
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: OffsetDateTime) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || Some((OffsetDateTime::parse(value, &Rfc2822).ok()? - now).try_into().unwrap_or_default());
    value.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// Reads no event, one in binary or structured mode, or a batch.
pub(super) fn events(headers: &HeaderMap, body: &[u8]) -> anyhow::Result<Vec<RepliedEvent>> {
    let header = |name: &str| Some(percent_decode(headers.get(name)?.as_bytes()).decode_utf8_lossy().into_owned());
    let body = text::plain(body);
    let events = match (header("ce-type"), body.trim_ascii()) {
        (Some(event_type), data) => serde_json::from_slice(data).map(|data| {
            vec![RepliedEvent { event_type, subject: header("ce-subject"), dataschema: header("ce-dataschema"), data }]
        }),
        (None, b"" | b"null") => Ok(Vec::new()),
        (None, batch @ [b'[', ..]) => serde_json::from_slice(batch),
        (None, one) => serde_json::from_slice(one).map(|event| vec![event]),
    };
    // The parser's message quotes a string of any length.
    let events = events.map_err(|error| anyhow!("{:.200}", error.to_string()));
    events.context("the program's reply is neither empty, nor an event with `type` and `data`, nor a list of them")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &'static str, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())])
    }

    #[test]
    fn the_status_decides() {
        let now = time::macros::datetime!(2026-01-05 12:00 UTC);
        for (statuses, retry_after, expected) in [
            (&[200, 202, 204][..], "7", "done"),
            (&[400, 410, 413, 415, 422], "7", "reject"),
            (&[301, 307, 401, 404, 408, 409, 500, 502, 504], "", "retry"),
            (&[429, 503], "soon", "1s"),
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

    #[test]
    fn every_form_of_reply_keeps_its_data_and_none_is_read_in_part() {
        let (mut random, none) = (fastrand::Rng::with_seed(42), HeaderMap::new());
        for _ in 0..200 {
            let text: String = (0..8).map(|_| random.char(..)).collect();
            let data = format!(r#"{{"z":{}.10,"a":{}}}"#, random.u64(..), serde_json::json!(text));
            let one = format!(r#"{{"specversion":"1.0","type":"a.b.v1","data":{data}}}"#);
            let (batch, binary) = (format!("[{one},{one}]"), headers("ce-type", "a.b.v1"));
            for (headers, body, count) in [(&none, &one, 1), (&none, &batch, 2), (&binary, &data, 1)] {
                let read = events(headers, body.as_bytes()).unwrap();
                assert!(read.iter().map(|it| (&*it.event_type, it.data.get())).eq(vec![("a.b.v1", &*data); count]));
                assert!(events(headers, &body.as_bytes()[..random.usize(1..body.len())]).is_err());
            }
        }
        assert!(["", " null\n", "[]"].iter().all(|body| events(&none, body.as_bytes()).unwrap().is_empty()));
    }
}
