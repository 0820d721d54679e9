//! `dead show`.

use std::fmt;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::letter::Letter;
use super::list::not_found;
use super::select::LetterName;
use crate::base::outcome::Outcome;
use crate::base::output::{Escaped, Format};
use crate::client::broker::{Broker, RequestError};
use crate::client::control;

/// The code of what there is not.
const NOT_FOUND: u64 = 404;

/// The arguments of `dead show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The dead letter's service and id, e.g. payments/17
    letter: LetterName,
    /// The service, when only an id is given
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
}

/// A letter with everything about it.
#[derive(Debug, Serialize, Deserialize)]
struct Shown {
    #[serde(default)]
    history: Vec<Attempt>,
    subject: String,
    /// Pairs of name and value.
    headers: Value,
    /// Of the whole; a service of an earlier release does not say it, and sends all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    payload_bytes: Option<usize>,
    payload_base64: String,
    payload_text: Option<String>,
    waits_for: Option<Uuid>,
    behind_count: u64,
    can_be_redriven: bool,
    #[serde(flatten)]
    letter: Letter,
}

/// One attempt.
#[derive(Debug, Serialize, Deserialize)]
struct Attempt {
    attempt: u32,
    at: String,
    error: String,
    build: Option<String>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Show {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let (service, id) = self.letter.resolve(self.service.as_deref())?;
        match control::ask_for::<Shown>(broker, &service, "dead.show", &json!({ "id": id })).await {
            Ok(shown) => format.print(&shown)?,
            Err(RequestError::Api { code: NOT_FOUND, .. }) => return Err(not_found(&format!("{service}/{id}"))),
            Err(error) => return Err(error.during(format!("cannot ask {service} for a dead letter"))),
        }
        Ok(Outcome::Yes)
    }
}

impl Shown {
    /// How much of the payload was sent, and how much there is, when that is more.
    fn cut(&self) -> Option<(usize, usize)> {
        let padding = self.payload_base64.bytes().rev().take_while(|byte| *byte == b'=').count();
        let sent = (self.payload_base64.len() / 4 * 3).saturating_sub(padding);
        self.payload_bytes.filter(|whole| *whole > sent).map(|whole| (sent, whole))
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = &self.letter;
        writeln!(f, "{}: {}, {}", letter.name(), letter.state, letter.reason)?;
        writeln!(f, "  {}", Escaped(&letter.detail))?;
        writeln!(f, "  event {} ({}) for {}", letter.event_id, Escaped(&letter.event_type), letter.subscriber)?;
        writeln!(f, "  key {}, stored at {} after {} attempts", Escaped(&letter.key), letter.kept_at, letter.attempts)?;
        for (name, what) in [("discarded_by", "discarded by"), ("discard_reason", "because")] {
            if let Some(value) = letter.rest.get(name).and_then(Value::as_str) {
                writeln!(f, "  {what} {}", Escaped(value))?;
            }
        }
        if let Some(event) = self.waits_for {
            writeln!(f, "  waits for {event} of the same key")?;
        }
        if self.behind_count > 0 {
            writeln!(f, "  {} of the same key wait behind it", self.behind_count)?;
        }
        if !self.can_be_redriven {
            writeln!(f, "  too old to be redriven: the inbox no longer has its record")?;
        }
        writeln!(f, "\nattempts:")?;
        for Attempt { attempt, at, error, build, .. } in &self.history {
            let build = build.as_ref().map(|build| format!(" in {build}")).unwrap_or_default();
            writeln!(f, "  {attempt} at {at}{}: {}", Escaped(build), Escaped(error))?;
        }
        writeln!(f, "\n{}", Escaped(&self.subject))?;
        for header in self.headers.as_array().into_iter().flatten() {
            let part = |index: usize| header.get(index).and_then(Value::as_str).unwrap_or_default().escape_debug();
            writeln!(f, "  {}: {}", part(0), part(1))?;
        }
        match &self.payload_text {
            Some(text) => write!(f, "\n{}", text.escape_debug().to_string().replace("\\\"", "\""))?,
            None => write!(f, "\nno text, in base64: {}", self.payload_base64)?,
        }
        match self.cut() {
            Some((sent, whole)) => write!(f, "\n\ncut here: the first {sent} of {whole} bytes"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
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
    fn a_letter_is_shown_with_its_attempts_and_its_bytes() {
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
    fn no_text_of_a_letter_begins_a_line() {
        let mut letter = letter();
        for member in ["detail", "event_type", "key", "discarded_by", "discard_reason", "subject", "payload_text"] {
            letter[member] = json!("x\nforged");
        }
        letter["history"][0]["error"] = json!("x\nforged");
        let shown = serde_json::from_value::<Shown>(letter).unwrap().to_string();
        assert_eq!(shown.matches(r"x\nforged").count(), 8, "{shown}");
    }

    #[test]
    fn a_payload_that_was_cut_says_so() {
        let told = |payload_bytes: usize| {
            let mut letter = letter();
            letter["payload_bytes"] = json!(payload_bytes);
            serde_json::from_value::<Shown>(letter).unwrap().to_string()
        };
        assert!(told(7).ends_with("\n{\"a\":1}"), "{}", told(7));
        let expected = "\n{\"a\":1}\n\ncut here: the first 7 of 300000 bytes";
        assert!(told(300_000).ends_with(expected), "{}", told(300_000));
    }
}
