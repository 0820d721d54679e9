//! `dead show`: prints one dead letter with its attempts, headers and payload.

use std::fmt;

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format};
use client::broker::{Broker, RequestError};
use client::control;
use protocol::Reply;
use protocol::dead::{Details, Payload, ShowRequest};
use serde_json::Value;

use super::list::not_found;
use super::select::DeadLetterId;
use crate::commands::received::Received;

/// The error code of a reply for an unknown dead letter.
const NOT_FOUND: u64 = 404;

/// The arguments of `dead show`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Show {
    /// The dead letter's service and id, e.g. payments/17
    letter: DeadLetterId,
    /// The service, when only an id is given
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
}

type Shown = Received<Reply<Details>>;

impl Show {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let (service, id) = self.letter.resolve(self.service.as_deref())?;
        match control::ask_as::<Shown>(broker, &service, &ShowRequest { id }).await {
            Ok(shown) => format.print(&shown)?,
            Err(RequestError::Api { code: NOT_FOUND, .. }) => return Err(not_found(&format!("{service}/{id}"))),
            Err(error) => return Err(error.during(format!("cannot ask {service} for a dead letter"))),
        }
        Ok(Outcome::Yes)
    }
}

/// The number of payload bytes in the reply, if it was truncated.
fn truncated_len(Payload { payload_bytes, payload_base64, .. }: &Payload) -> Option<usize> {
    let padding = payload_base64.bytes().rev().take_while(|byte| *byte == b'=').count();
    Some((payload_base64.len() / 4 * 3).saturating_sub(padding)).filter(|sent| sent < payload_bytes)
}

fn text(value: &Value) -> Escaped<&str> {
    Escaped(value.as_str().unwrap_or_default())
}

/// Escapes invisible characters, such as a byte order mark. Quotes and backslashes stay unchanged.
fn visible(text: &str) -> String {
    const KEPT: [char; 3] = ['"', '\'', '\\'];
    let piece = |piece: &str| {
        let plain = piece.trim_end_matches(KEPT);
        format!("{}{}", plain.escape_debug(), &piece[plain.len()..])
    };
    text.split_inclusive(KEPT).map(piece).collect()
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let details = &self.content;
        let letter = &self.content.summary;
        writeln!(f, "{}/{}: {}, {}", self.service, letter.id, letter.state, letter.reason)?;
        writeln!(f, "  {}", Escaped(&letter.detail))?;
        writeln!(f, "  event {} ({}) for {}", letter.event_id, Escaped(&letter.event_type), letter.subscriber)?;
        let stored_at = text(&self.json["kept_at"]);
        writeln!(f, "  key {}, stored at {stored_at} after {} attempts", Escaped(&letter.key), letter.attempts)?;
        for (value, what) in [(&letter.discarded_by, "discarded by"), (&letter.discard_reason, "because")] {
            if let Some(value) = value {
                writeln!(f, "  {what} {}", Escaped(value))?;
            }
        }
        if let Some(event) = details.waits_for {
            writeln!(f, "  waits for {event} of the same key")?;
        }
        if details.behind_count > 0 {
            writeln!(f, "  {} of the same key wait behind it", details.behind_count)?;
        }
        writeln!(f, "\nattempts:")?;
        for attempt in details.history.as_array().into_iter().flatten() {
            let build = attempt["build"].as_str().map(|build| format!(" in {}", Escaped(build))).unwrap_or_default();
            writeln!(f, "  {} at {}{build}: {}", attempt["attempt"], text(&attempt["at"]), text(&attempt["error"]))?;
        }
        if let Some(stack) = details.stack() {
            writeln!(f, "\nstack of the last attempt:")?;
            stack.lines().try_for_each(|line| writeln!(f, "  {}", Escaped(line)))?;
        }
        writeln!(f, "\n{}", Escaped(&details.subject))?;
        for header in details.headers.as_array().into_iter().flatten() {
            let part = |index: usize| visible(header.get(index).and_then(Value::as_str).unwrap_or_default());
            writeln!(f, "  {}: {}", part(0), part(1))?;
        }
        match &details.payload.payload_text {
            Some(text) => write!(f, "\n{}", visible(text))?,
            None => write!(f, "\nno text, in base64: {}", details.payload.payload_base64)?,
        }
        match truncated_len(&details.payload) {
            Some(sent) => write!(f, "\n\ntruncated: the first {sent} of {} bytes", details.payload.payload_bytes),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn letter() -> Value {
        json!({
            "service": "payments", "build": "1.2", "id": 17, "subscriber": "charge-customer",
            "event_id": Uuid::from_u128(1), "event_type": "orders.order_created.v1", "key": "k1", "state": "dead",
            "reason": "rejected", "detail": "no such account", "attempts": 2, "kept_at": "2026-01-31T09:30:00Z",
            "history": [{ "attempt": 2, "at": "2026-01-31T10:00:00Z", "error": "no such account", "build": "1.2" }],
            "subject": "evt.orders.order_created.v1.7", "headers": [["ce-id", "x\u{7}"]], "payload_base64": "eyJhIjoxfQ==",
            "payload_text": "{\"a\":1}", "waits_for": null, "behind_count": 3, "can_be_redriven": true
        })
    }

    #[test]
    fn a_dead_letter_is_shown_with_its_attempts_and_payload() {
        let shown: Shown = serde_json::from_value(letter()).unwrap();
        let expected = "\
payments/17: dead, rejected
  no such account
  event 00000000-0000-0000-0000-000000000001 (orders.order_created.v1) for charge-customer
  key k1, stored at 2026-01-31T09:30:00Z after 2 attempts
  3 of the same key wait behind it

attempts:
  2 at 2026-01-31T10:00:00Z in 1.2: no such account

evt.orders.order_created.v1.7
  ce-id: x\\u{7}

{\"a\":1}";
        assert_eq!(shown.to_string(), expected);
    }

    #[test]
    fn newlines_in_a_dead_letter_are_escaped() {
        let mut letter = letter();
        for field in ["detail", "event_type", "key", "discarded_by", "discard_reason", "subject", "payload_text"] {
            letter[field] = json!("x\nforged");
        }
        letter["history"][0]["error"] = json!("x\nforged");
        let shown = serde_json::from_value::<Shown>(letter).unwrap().to_string();
        assert_eq!(shown.matches(r"x\nforged").count(), 8, "{shown}");
    }

    #[test]
    fn a_truncated_payload_is_marked() {
        let render = |payload_bytes: usize| {
            let mut letter = letter();
            letter["payload_bytes"] = json!(payload_bytes);
            serde_json::from_value::<Shown>(letter).unwrap().to_string()
        };
        assert!(render(7).ends_with("\n{\"a\":1}"), "{}", render(7));
        let expected = "\n{\"a\":1}\n\ntruncated: the first 7 of 300000 bytes";
        assert!(render(300_000).ends_with(expected), "{}", render(300_000));
    }

    #[test]
    fn a_payload_is_shown_as_it_was_published() {
        let mut letter = letter();
        let body = r#"{"name":"Zo\u00eb \"Z\" O'Neil","path":"C:\\x","rate":1.10}"#;
        letter["payload_text"] = json!(format!("\u{feff}{body}"));
        let shown = serde_json::from_value::<Shown>(letter).unwrap().to_string();
        assert!(shown.ends_with(&format!("\n\\u{{feff}}{body}")), "{shown}");
    }
}
