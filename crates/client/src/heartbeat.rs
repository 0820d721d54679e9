//! Collects the heartbeats that services publish on `mesh.ops.<service>`.

use std::collections::BTreeMap;
use std::time::Duration;

pub use flows::Heartbeat;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::broker::{Broker, RequestError};

/// The subjects of all services' heartbeats.
pub const SUBJECTS: &str = "mesh.ops.*";

/// Heartbeats come every second, so a process that is silent for this long has stopped or is disconnected.
const LISTEN_DURATION: Duration = Duration::from_millis(2_200);

/// A message on the heartbeat subject. Only heartbeats are used.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum OpsMessage<H> {
    Heartbeat(H),
    #[serde(other)]
    Other,
}

/// Listens for just over two heartbeat intervals, and returns each process's last heartbeat, by service.
///
/// # Errors
/// Unreachable when subscribing fails.
pub async fn heartbeats(broker: &Broker) -> anyhow::Result<BTreeMap<String, Vec<Heartbeat>>> {
    let received: Vec<Heartbeat> = match listen(broker).await {
        Err(error) if error.is_refused() => Vec::new(),
        received => received.map_err(|error| error.during("cannot listen to heartbeats"))?,
    };
    let last: BTreeMap<Uuid, Heartbeat> =
        received.into_iter().map(|heartbeat| (heartbeat.instance, heartbeat)).collect();
    let mut services: BTreeMap<String, Vec<Heartbeat>> = BTreeMap::new();
    for heartbeat in last.into_values() {
        services.entry(heartbeat.service.clone()).or_default().push(heartbeat);
    }
    Ok(services)
}

/// Listens for just over two heartbeat intervals, and returns every heartbeat, with the fields that `H` reads.
pub async fn listen<H: DeserializeOwned>(broker: &Broker) -> Result<Vec<H>, RequestError> {
    let mut heartbeats = Vec::new();
    for message in broker.listen(SUBJECTS, LISTEN_DURATION).await? {
        // A message that does not parse comes from another build, and is ignored.
        if let Ok(OpsMessage::Heartbeat(heartbeat)) = serde_json::from_slice(&message.payload) {
            heartbeats.push(heartbeat);
        }
    }
    Ok(heartbeats)
}
