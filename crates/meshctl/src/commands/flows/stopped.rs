//! Finds services that are stopped while events wait for them. This uses their consumers' state, independent of the declared
//! flows.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::read::STREAM;
use crate::client::broker::Broker;
use crate::client::consumers;
use crate::client::jetstream::ConsumerInfo;
use crate::client::services;

/// How long to watch for pulls by a subscriber that answers no control requests.
const PULLS_WITHIN: Duration = Duration::from_secs(1);

/// A stopped service and its backlog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Stopped {
    pub(super) service: String,
    /// The number of events that the service has not acknowledged.
    pub(super) waiting: u64,
}

/// Finds the services with a backlog that do not answer. One without control endpoints counts as stopped if it does not pull.
pub(super) async fn find(broker: &Broker) -> anyhow::Result<Vec<Stopped>> {
    let mut behind = consumers::infos(broker, STREAM).await?;
    behind.retain(|info| info.durable_name().is_some() && info.backlog() > 0);
    if behind.is_empty() {
        return Ok(Vec::new());
    }
    let silent = services::discover(broker, BTreeSet::new()).await?.missing.silent;
    let is_idle = |info: &ConsumerInfo| !services::should_answer(&info.config["metadata"]) && info.num_waiting == 0;
    let mut later = Vec::new();
    if behind.iter().any(is_idle) {
        tokio::time::sleep(PULLS_WITHIN).await;
        later = consumers::infos(broker, STREAM).await?;
    }
    let progress = |info: &ConsumerInfo| (info.delivered.consumer_seq, info.ack_floor.consumer_seq);
    let stands_still = |info: &ConsumerInfo| {
        let mut again = later.iter().filter(|again| again.name == info.name);
        is_idle(info) && again.any(|again| is_idle(again) && progress(again) == progress(info))
    };
    behind.retain(|info| silent.contains(&info.name) || stands_still(info));
    Ok(behind.into_iter().map(|info| Stopped { waiting: info.backlog(), service: info.name }).collect())
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = if self.waiting == 1 { "event waits" } else { "events wait" };
        write!(f, "{} is stopped: {} {events} for it", self.service, self.waiting)
    }
}
