//! Checks the path from the outbox to a reader of the stream, with a probe event that has no subscriber.

use std::time::Duration;

use anyhow::Context;
use client::broker::Broker;
use client::control;
use client::reader::Following;
use envelope::headers::CE_ID;
use project::nats::Declaration;
use protocol::outbox::ProbeRequest;
use tokio::time::Instant;

use super::{Check, checks};
use flows::ROUTE_PROBED;

/// The timeout for the probe event: longer than the lease of a killed relay.
const WITHIN: Duration = Duration::from_secs(15);

/// Whether the service may publish events at all. A consumer-only service has no route to probe.
pub(super) fn is_there(declaration: &Declaration, service: &str) -> bool {
    let own = format!("evt.{service}.>");
    let mut users = declaration.users.iter();
    users.any(|user| user.name == service && user.permissions.publish.allow.contains(&own))
}

/// Asks the service to commit a probe event, and reads the stream until it arrives.
pub(super) async fn probe(broker: &Broker, service: &str) -> Check {
    checks::route(service, arrival(broker, service).await.map_err(|error| format!("{error:#}")))
}

async fn arrival(broker: &Broker, service: &str) -> anyhow::Result<Duration> {
    // Subscribe before sending the request, so that the event is not missed.
    let mut events = Following::from_now_on(broker, &format!("evt.{service}.{ROUTE_PROBED}.v1.*")).await?;
    let asked = Instant::now();
    let probed = control::ask(broker, service, &ProbeRequest {}).await.context("it does not commit an event")?;
    let id = probed.event_id.to_string();
    let arrived = async {
        loop {
            let event = events.next().await?;
            let found = event.headers.as_ref().and_then(|headers| headers.get(CE_ID));
            if found.is_some_and(|found| found.as_str() == id) {
                return Ok(asked.elapsed());
            }
        }
    };
    let late = || format!("{id} is committed, and not in the stream after {} s", WITHIN.as_secs());
    tokio::time::timeout(WITHIN, arrived).await.with_context(late)?
}
