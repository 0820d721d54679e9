//! The heartbeats that services publish on `mesh.ops.<service>`.

use std::collections::BTreeMap;
use std::time::Duration;

pub use flows::{Handler, Heartbeat, Retry as Trouble};
use futures_util::StreamExt;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::base::outcome::Failure;
use crate::client::broker::Broker;

/// Heartbeats come each second: a process that is silent for so long is gone, or cut off.
const LISTENED_FOR: Duration = Duration::from_millis(2_200);

/// What comes on the subject: the stream of the events repeats them there.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Told {
    Heartbeat(Heartbeat),
    #[serde(other)]
    Other,
}

/// Listens for just over two heartbeat intervals, and returns each process's last heartbeat, by service.
///
/// # Errors
/// Unreachable when subscribing fails.
pub async fn heartbeats(broker: &Broker) -> anyhow::Result<BTreeMap<String, Vec<Heartbeat>>> {
    let lost = |error: String| Failure::unreachable(format!("cannot listen to heartbeats: {error}"));
    let mut heard = broker.client.subscribe("mesh.ops.*").await.map_err(|error| lost(error.to_string()))?;
    let deadline = Instant::now() + LISTENED_FOR;
    let mut last: BTreeMap<Uuid, Heartbeat> = BTreeMap::new();
    while let Ok(Some(message)) = timeout_at(deadline, heard.next()).await {
        // A form that is not known here is one of another build, and says nothing to this one.
        if let Ok(Told::Heartbeat(heartbeat)) = serde_json::from_slice(&message.payload) {
            last.insert(heartbeat.instance, heartbeat);
        }
    }
    let mut services: BTreeMap<String, Vec<Heartbeat>> = BTreeMap::new();
    for heartbeat in last.into_values() {
        services.entry(heartbeat.service.clone()).or_default().push(heartbeat);
    }
    Ok(services)
}
