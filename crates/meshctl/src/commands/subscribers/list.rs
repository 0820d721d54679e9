//! `subscribers list`, and the text of a subscriber's state.

use std::fmt;

use ::control::subscriber::{Subscriber, Subscribers};
use ::control::{Extension, Reply};
use serde::Serialize;
use serde_json::json;

use crate::base::outcome::Outcome;
use crate::base::output::{Escaped, Format, table};
use crate::client::broker::Broker;
use crate::client::control::Received;
use crate::client::services;

#[derive(Serialize)]
struct Listed {
    services: Vec<Received<Reply<Subscribers>>>,
}

pub(super) async fn run(broker: &Broker, service: Option<&str>, format: Format) -> anyhow::Result<Outcome> {
    let asked = services::ask(broker, service, Extension::SubscriberList.name(), &json!({})).await?;
    format.print(&Listed { services: asked.answered.into_values().collect() })?;
    asked.missing.ended(Outcome::Yes)
}

fn state(subscriber: &Subscriber) -> String {
    subscriber.pause.as_ref().map_or_else(|| "running".to_owned(), |pause| format!("{pause} (since {})", pause.since))
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = vec![["SERVICE", "SUBSCRIBER", "LIMIT", "PARKED", "STATE"].map(str::to_owned)];
        for reply in &self.services {
            for it in &reply.content.subscribers {
                let limit = it.rate_limit.as_deref().unwrap_or("-").to_owned();
                rows.push([reply.service.clone(), it.name.clone(), limit, it.parked.to_string(), state(it)]);
            }
        }
        f.write_str(&table("", rows))
    }
}

impl fmt::Display for Received<Reply<Subscriber>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let it = &self.content;
        write!(f, "{}/{} is {}; {} deliveries are parked", self.service, it.name, Escaped(state(it)), it.parked)
    }
}
