//! Collects the heartbeats that services publish on `mesh.ops.<service>`.

use std::collections::BTreeMap;
use std::time::Duration;

use cli_base::outcome::Failure;
pub use flows::{Handler, Heartbeat, Retry as Trouble};
use futures_util::StreamExt;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::broker::Broker;

/// Heartbeats come every second, so a process that is silent for this long has stopped or is disconnected.
const LISTEN_DURATION: Duration = Duration::from_millis(2_200);

/// A message on the heartbeat subject. Only heartbeats are used.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum OpsMessage {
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
    let mut messages = broker.client.subscribe("mesh.ops.*").await.map_err(|error| lost(error.to_string()))?;
    let deadline = Instant::now() + LISTEN_DURATION;
    let mut last: BTreeMap<Uuid, Heartbeat> = BTreeMap::new();
    while let Ok(Some(message)) = timeout_at(deadline, messages.next()).await {
        // A message that does not parse comes from another build, and is ignored.
        if let Ok(OpsMessage::Heartbeat(heartbeat)) = serde_json::from_slice(&message.payload) {
            last.insert(heartbeat.instance, heartbeat);
        }
    }
    let mut services: BTreeMap<String, Vec<Heartbeat>> = BTreeMap::new();
    for heartbeat in last.into_values() {
        services.entry(heartbeat.service.clone()).or_default().push(heartbeat);
    }
    Ok(services)
}
