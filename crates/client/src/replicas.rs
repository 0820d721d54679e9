//! Finds out which subscribers the running replicas of a service have.
//!
//! A heartbeat names them, in every release. The replies to `status` say whose heartbeats to wait for, so that a late one is not
//! taken for a missing subscriber.

use std::collections::{BTreeMap, BTreeSet};

use cli_base::outcome::Failure;
use flows::Heartbeat;
use futures_util::StreamExt;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::broker::{ANSWER_WITHIN, Broker};
use crate::control;

/// The subscribers of each replica that consumes. A relay, or the sidecar of a program with its own NATS client, has none.
#[derive(Debug)]
pub struct Replicas(Vec<Replica>);

#[derive(Debug)]
struct Replica {
    subscribers: BTreeSet<String>,
    is_ready: bool,
}

impl Replicas {
    /// Takes about a second.
    ///
    /// # Errors
    /// Unreachable when no replica answers, or one of them sends no heartbeat.
    pub async fn of(broker: &Broker, service: &str) -> anyhow::Result<Self> {
        let unknown = |why: &str| Failure::unreachable(format!("cannot tell which subscribers {service} runs: {why}"));
        let heartbeats = broker.client.subscribe(format!("mesh.ops.{service}")).await;
        let mut heartbeats = heartbeats.map_err(|error| unknown(&error.to_string()))?;
        let answers = control::statuses(broker, service).await;
        let answers = answers.map_err(|error| unknown(&error.to_string()))?;
        if answers.is_empty() {
            return Err(unknown("no replica answers; start it"));
        }
        let deadline = Instant::now() + ANSWER_WITHIN;
        let mut found: BTreeMap<Uuid, BTreeSet<String>> = BTreeMap::new();
        while answers.iter().any(|answer| !found.contains_key(&answer.instance)) {
            let Ok(Some(message)) = timeout_at(deadline, heartbeats.next()).await else {
                return Err(unknown("a replica sends no heartbeat; try again"));
            };
            // Operational events have this subject too.
            let is_heartbeat = |message: &serde_json::Value| message["kind"] == "heartbeat";
            let message = serde_json::from_slice(&message.payload).ok().filter(is_heartbeat);
            if let Some(heartbeat) = message.and_then(|message| serde_json::from_value::<Heartbeat>(message).ok()) {
                found.insert(heartbeat.instance, heartbeat.handlers.into_iter().map(|it| it.subscriber).collect());
            }
        }
        found.retain(|_, subscribers| !subscribers.is_empty());
        let is_ready =
            |instance| answers.iter().any(|answer| answer.instance == instance && answer.content.readiness.ready);
        let replica = |(instance, subscribers)| Replica { subscribers, is_ready: is_ready(instance) };
        Ok(Self(found.into_iter().map(replica).collect()))
    }

    /// The number of replicas that have any subscriber.
    pub fn consuming(&self) -> usize {
        self.0.len()
    }

    /// The number of replicas that have this subscriber.
    pub fn having(&self, subscriber: &str) -> usize {
        self.0.iter().filter(|replica| replica.subscribers.contains(subscriber)).count()
    }

    /// The number of ready replicas that have this subscriber.
    pub fn serving(&self, subscriber: &str) -> usize {
        self.0.iter().filter(|replica| replica.is_ready && replica.subscribers.contains(subscriber)).count()
    }

    /// The subscribers of any replica.
    pub fn subscribers(&self) -> BTreeSet<&str> {
        self.0.iter().flat_map(|replica| &replica.subscribers).map(String::as_str).collect()
    }
}
