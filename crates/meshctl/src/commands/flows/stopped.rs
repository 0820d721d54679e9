//! Finds services that are stopped while events wait for them. This uses their consumers' state, independent of the
//! declared flows.

use std::fmt;

use client::broker::Broker;
use client::{STREAM, consumers};
use futures_util::future::join_all;
use serde::Serialize;

use super::presence;

/// A stopped service and its backlog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Stopped {
    pub(super) service: String,
    /// The number of events that the service has not acknowledged.
    pub(super) waiting: u64,
}

/// Finds the services with a backlog that are down.
pub(super) async fn find(broker: &Broker) -> anyhow::Result<Vec<Stopped>> {
    let mut behind = consumers::infos(broker, STREAM).await?;
    behind.retain(|info| info.durable_name().is_some() && info.backlog() > 0);
    let checks = behind.iter().map(|info| async move {
        let is_down = presence::is_down(broker, info).await;
        is_down.then(|| Stopped { service: info.name.clone(), waiting: info.backlog() })
    });
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = if self.waiting == 1 { "event waits" } else { "events wait" };
        write!(f, "{} is stopped: {} {events} for it", self.service, self.waiting)
    }
}
