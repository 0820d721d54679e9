//! The end and the result of a demo's requests, for the shop's demo and for any project's.

use client::broker::Broker;
use client::{STREAM, consumers};
use uuid::Uuid;

pub(crate) struct DemoRun<R> {
    pub(crate) report: R,
    /// Whether every flow ended as it should.
    pub(crate) passed: bool,
    pub(crate) flows: Vec<Uuid>,
    /// The flow to capture and replay.
    pub(crate) to_replay: Option<Uuid>,
}

/// Succeeds if every service has handled all its events, and else says which has not.
pub(crate) async fn all_handled(broker: &Broker) -> Result<(), String> {
    let consumers = consumers::infos(broker, STREAM).await.map_err(|error| format!("{error:#}"))?;
    let busy = consumers.iter().find(|consumer| consumer.durable_name().is_some() && consumer.backlog() > 0);
    busy.map_or(Ok(()), |consumer| Err(format!("{} is at work", consumer.name)))
}
