//! Finds the earlier declarations that replicas still run with, as they do during a rollout and after a failed one.
//!
//! A heartbeat has a digest of the replica's subscriptions, and its start. Of the declarations with these subscriptions, the replica
//! is taken to run the last one that was applied before it started.

use client::broker::Broker;
use client::heartbeat;
use envelope::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;
use time::Duration;

use super::registry::Registry;
use super::service::{Service, Services, Version};

/// How long a rollout is assumed to take, with a key that may not read heartbeats.
const ROLLOUT: Duration = Duration::HOUR;

/// The part of a heartbeat that identifies a replica's declaration.
#[derive(Debug, Deserialize)]
struct Replica {
    service: String,
    contract: String,
    started_at: Timestamp,
    clock_offset_ms: Option<i64>,
    handlers: Vec<IgnoredAny>,
}

/// The running replicas; `None` for a key that may not read heartbeats, such as a deploy key of an earlier release.
pub(super) struct Replicas(Option<Vec<Replica>>);

/// Whether a replica runs an earlier declaration, from the least to the most certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Gone,
    /// The heartbeats cannot be read, and a rollout should have ended.
    Unknown,
    /// The heartbeats cannot be read, and a rollout may be under way.
    Assumed,
    Running,
}

impl Replicas {
    /// Takes about two seconds.
    pub(super) async fn listen(broker: &Broker) -> anyhow::Result<Self> {
        match heartbeat::listen(broker).await {
            Ok(replicas) => Ok(Self(Some(replicas))),
            Err(error) if error.is_refused() => Ok(Self(None)),
            Err(error) => Err(error.during("cannot listen to heartbeats")),
        }
    }

    pub(super) fn presence(&self, version: &Version, registry: &Registry, now: Timestamp) -> Presence {
        let Some(replicas) = &self.0 else {
            let is_current = version.service.hash == Service::hash_in(&registry.current, &version.service.name);
            let is_fresh = version.replaced_at.is_some_and(|at| now.as_offset() - at.as_offset() < ROLLOUT);
            return if is_current || is_fresh { Presence::Assumed } else { Presence::Unknown };
        };
        let mut running = replicas.iter().filter_map(|replica| replica.declaration(&registry.versions));
        if running.any(|service| service.hash == version.service.hash) { Presence::Running } else { Presence::Gone }
    }
}

impl Replica {
    /// `None` for a process without subscribers, such as a relay.
    fn declaration<'a>(&self, versions: &'a [Version]) -> Option<&'a Service> {
        if self.handlers.is_empty() {
            return None;
        }
        let mut candidates: Vec<&Version> = versions.iter().filter(|it| it.service.name == self.service).collect();
        let has_subscriptions = |version: &&Version| version.service.contract == self.contract;
        if candidates.iter().any(has_subscriptions) {
            candidates.retain(has_subscriptions);
        }
        let started = self.started_at.unix_millis().saturating_sub(self.clock_offset_ms.unwrap_or_default());
        let last = candidates.iter().rfind(|it| it.applied_at.is_none_or(|at| at.unix_millis() <= started));
        last.or(candidates.first()).map(|version| &version.service)
    }
}

impl Registry {
    /// The stored declarations that are not among `services`.
    pub(super) fn superseded<'a>(&'a self, services: &'a Services) -> impl Iterator<Item = &'a Version> {
        self.versions.iter().filter(|it| it.service.hash != Service::hash_in(services, &it.service.name))
    }
}
