//! Finds services that are stopped while events wait for them. This uses their consumers' state, independent of the declared
//! flows.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::read::STREAM;
use crate::client::broker::Broker;
use crate::client::consumers;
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
    let mut behind = consumers::list(broker, STREAM).await?;
    behind.retain(|info| info["config"]["durable_name"].is_string() && backlog(info) > 0);
    if behind.is_empty() {
        return Ok(Vec::new());
    }
    let silent = services::discover(broker, BTreeSet::new()).await?.missing.silent;
    let is_idle = |info: &Value| !services::should_answer(&info["config"]["metadata"]) && info["num_waiting"] == 0;
    let mut later = Vec::new();
    if behind.iter().any(is_idle) {
        tokio::time::sleep(PULLS_WITHIN).await;
        later = consumers::list(broker, STREAM).await?;
    }
    let stands_still = |info: &Value| {
        let same = |part: &str, again: &Value| again[part]["consumer_seq"] == info[part]["consumer_seq"];
        let mut again = later.iter().filter(|again| again["name"] == info["name"]);
        is_idle(info) && again.any(|again| is_idle(again) && same("delivered", again) && same("ack_floor", again))
    };
    let stopped = |info: &Value| {
        let service = info["name"].as_str()?.to_owned();
        (silent.contains(&service) || stands_still(info)).then(|| Stopped { service, waiting: backlog(info) })
    };
    Ok(behind.iter().filter_map(stopped).collect())
}

fn backlog(info: &Value) -> u64 {
    ["num_pending", "num_ack_pending"].iter().filter_map(|count| info[count].as_u64()).sum()
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = if self.waiting == 1 { "event waits" } else { "events wait" };
        write!(f, "{} is stopped: {} {events} for it", self.service, self.waiting)
    }
}
