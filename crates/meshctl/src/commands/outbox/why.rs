//! `outbox why`: where an event is, and what blocks it.

use std::fmt;

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::seconds;
use cli_base::output::{Escaped, Format};
use client::broker::Broker;
use client::services;
use protocol::Reply;
use protocol::outbox::{self, Cause, Event, Lease, WhyRequest};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::commands::received::Received;

/// The arguments of `outbox why`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
pub(crate) struct Why {
    /// The event's id
    #[arg(group = "what")]
    event_id: Option<Uuid>,
    /// Explain every unpublished event of this key
    #[arg(long, value_name = "KEY", group = "what")]
    key: Option<String>,
    /// The service that publishes it [default: all]
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
}

type Explanation = Received<Reply<outbox::Explanation>>;

/// The replies of the services that know the event or key.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Explanations {
    known: Vec<Explanation>,
    /// Whether the query was by key. Such a reply omits the events that were already published.
    #[serde(skip)]
    about_key: bool,
}

impl Why {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let request = WhyRequest { event_id: self.event_id, key: self.key.clone() };
        let asked = services::ask::<Explanation>(broker, self.service.as_deref(), &request).await?;
        let known = asked.answered.into_values().filter(|answer| !answer.content.events.is_empty());
        let explanations = Explanations { known: known.collect(), about_key: self.key.is_some() };
        format.print(&explanations)?;
        asked.missing.ended(Outcome::from_answer(!explanations.known.is_empty()))
    }
}

impl fmt::Display for Explanations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.known.is_empty(), self.about_key) {
            (true, true) => f.write_str("no event of this key is pending"),
            (true, false) => f.write_str(
                "the event is not pending: it was never committed, or was published and its record has expired",
            ),
            (false, _) => self.known.iter().try_for_each(|explanation| writeln!(f, "{explanation}")),
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: key {}", self.service, Escaped(self.content.key.as_deref().unwrap_or("unknown")))?;
        if let Some(Lease { bucket_group, label, .. }) = &self.content.lease {
            let owner = Escaped(label.as_deref().unwrap_or("nobody"));
            write!(f, ", bucket group {bucket_group} published by {owner}")?;
        }
        for (index, event) in self.content.events.iter().enumerate() {
            write!(f, "\n  {} {}: {}", event.event_id, event.event_type, status(event, &self.json["facts"][index]))?;
        }
        Ok(())
    }
}

/// Describes an event's status. `json` is the event as received, for a cause that only a newer service knows.
fn status(event: &Event, json: &Value) -> String {
    let waiting = seconds(event.waiting_seconds);
    let error = Escaped(event.last_error.as_deref().unwrap_or("no error recorded"));
    let held_by = event.held_by.map(|event| event.to_string()).unwrap_or_default();
    match event.cause {
        Cause::Sent => {
            format!("sent after {waiting}, stream sequence {}", event.stream_sequence.unwrap_or_default())
        }
        Cause::GivenUp => format!("retries exhausted after {} attempts: {error}", event.attempts),
        Cause::BehindGivenUp => {
            format!("waits behind {held_by}, whose retries are exhausted: `outbox retry` puts it back")
        }
        Cause::Behind => format!("waits behind {held_by} for {waiting}"),
        Cause::NobodyPublishes => format!("no relay holds the lease of its bucket group, for {waiting}"),
        Cause::BackingOff => format!("tried again after {} attempts: {error}", event.attempts),
        Cause::Next => format!("the next of its key, waiting for {waiting}"),
        Cause::Unknown => format!("{}, waiting for {waiting}", Escaped(json["cause"].as_str().unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_event_is_shown_with_what_blocks_it() {
        let event = |n: u128, cause: &str, held_by: Option<u128>| {
            json!({
                "event_id": Uuid::from_u128(n), "event_type": "t", "place": "outbox", "cause": cause,
                "held_by": held_by.map(Uuid::from_u128), "attempts": 10, "last_error": "too large",
                "waiting_seconds": 12.0, "stream_sequence": null
            })
        };
        let explanation: Explanation = serde_json::from_value(json!({
            "service": "orders", "key": "k1", "lease": { "bucket_group": 3, "owner": null, "label": null },
            "facts": [event(1, "given_up", None), event(2, "behind_given_up", Some(1))]
        }))
        .unwrap();
        let expected = "\
orders: key k1, bucket group 3 published by nobody
  00000000-0000-0000-0000-000000000001 t: retries exhausted after 10 attempts: too large
  00000000-0000-0000-0000-000000000002 t: waits behind 00000000-0000-0000-0000-000000000001, whose retries are exhausted: \
`outbox retry` puts it back";
        assert_eq!(explanation.to_string(), expected);
        let explanations = Explanations { known: vec![explanation], about_key: true };
        assert_eq!(serde_json::to_value(explanations).unwrap()[0]["key"], "k1");
    }

    #[test]
    fn a_newer_services_cause_and_fields_are_passed_on() {
        let reply = json!({ "service": "orders", "key": "k1", "region": "eu", "facts": [{
            "event_id": Uuid::nil(), "event_type": "t", "place": "outbox", "cause": "throttled", "attempts": 0,
            "waiting_seconds": 1.0, "quota": 5
        }] });
        let explanation: Explanation = serde_json::from_value(reply.clone()).unwrap();
        assert!(explanation.to_string().ends_with("t: throttled, waiting for 1000 ms"), "{explanation}");
        assert_eq!(json!(explanation), reply);
    }

    #[test]
    fn a_fully_published_key_has_nothing_pending() {
        let render = |about_key| Explanations { known: Vec::new(), about_key }.to_string();
        assert_eq!(render(true), "no event of this key is pending");
        assert!(render(false).contains("never committed"));
    }
}
