//! Checks the path from the outbox to a reader of the stream, with a probe event that has no subscriber.

use std::time::Duration;

use ::control::Endpoint;
use ::control::outbox::Probed;
use anyhow::Context;
use envelope::headers::CE_ID;
use tokio::time::Instant;

use super::{Check, checks};
use crate::client::broker::Broker;
use crate::client::control;
use crate::client::reader::Following;
use crate::commands::flows::fact::ROUTE_PROBED;
use crate::project::nats::Declaration;

/// How long the fact may take: longer than the lease of a relay that was killed.
const WITHIN: Duration = Duration::from_secs(15);

/// Whether the service may say facts at all. One that only hears has no such way.
pub(super) fn is_there(declaration: &Declaration, service: &str) -> bool {
    let own = format!("evt.{service}.>");
    let mut users = declaration.users.iter();
    users.any(|user| user.name == service && user.permissions.publish.allow.contains(&own))
}

/// Has the service commit the fact, and reads the stream until it comes.
pub(super) async fn probe(broker: &Broker, service: &str) -> Check {
    checks::route(service, arrival(broker, service).await.map_err(|error| format!("{error:#}")))
}

async fn arrival(broker: &Broker, service: &str) -> anyhow::Result<Duration> {
    // Listens before it asks.
    let mut facts = Following::from_now_on(broker, &format!("evt.{service}.{ROUTE_PROBED}.v1.*")).await?;
    let asked = Instant::now();
    let probed: Probed =
        control::ask(broker, service, Endpoint::RouteProbe.name()).await.context("it does not commit an event")?;
    let id = probed.event_id.to_string();
    let arrived = async {
        loop {
            let fact = facts.next().await?;
            let found = fact.headers.as_ref().and_then(|headers| headers.get(CE_ID));
            if found.is_some_and(|found| found.as_str() == id) {
                return Ok(asked.elapsed());
            }
        }
    };
    let late = || format!("{id} is committed, and not in the stream after {} s", WITHIN.as_secs());
    tokio::time::timeout(WITHIN, arrived).await.with_context(late)?
}
