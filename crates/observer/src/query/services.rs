//! The services, from their declarations and heartbeats.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use sagamesh_contracts::catalogue::ServiceEntry;

use super::subscriber::shown_pause;
use crate::heartbeats::{Beat, Heartbeats};
use crate::state::{Model, Observer};
use crate::view::{Instance, Service, Services, Subscriber, Time};

impl Observer {
    /// The services that are declared or send heartbeats.
    pub fn services(&self) -> Services {
        let model = self.model();
        let mut beats = self.heartbeats.by_service();
        let declared = &model.declarations.services;
        for entry in declared {
            beats.entry(entry.service.clone()).or_default();
        }
        let describe = |(name, beats): (String, Vec<Beat>)| {
            let entry = declared.iter().find(|entry| entry.service == name);
            let is_down = self.is_connected() && self.heartbeats.is_down(&name);
            service(name, entry, &beats, is_down, &self.heartbeats)
        };
        Services { status: self.status(), services: beats.into_iter().map(describe).collect() }
    }

    /// The same with their pauses, which the running services are asked for.
    pub async fn services_with_pauses(&self) -> Services {
        let mut all = self.services();
        let running = all.services.iter_mut().filter(|service| !service.instances.is_empty());
        join_all(Vec::from_iter(running.map(|service| self.add_pauses(service)))).await;
        all
    }

    async fn add_pauses(&self, service: &mut Service) {
        if service.subscribers.is_empty() {
            service.paused = Some(0);
        } else if let Some(mut pauses) = self.pauses(&service.name).await {
            service.paused = Some(pauses.len() as u64);
            for subscriber in &mut service.subscribers {
                subscriber.pause = pauses.remove(&subscriber.name).map(shown_pause);
            }
        }
    }

    /// The services that are running, or may be.
    pub(super) fn answering<'m>(&self, model: &'m Model) -> std::vec::IntoIter<&'m ServiceEntry> {
        let services = model.declarations.services.iter();
        Vec::from_iter(services.filter(|entry| !self.heartbeats.is_down(&entry.service))).into_iter()
    }
}

fn service(
    name: String,
    entry: Option<&ServiceEntry>,
    beats: &[Beat],
    is_down: bool,
    heartbeats: &Heartbeats,
) -> Service {
    let instances: Vec<Instance> = beats.iter().map(instance).collect();
    let health = match instances.as_slice() {
        [] if is_down => "down",
        [] => "unknown",
        running if running.iter().any(|instance| !instance.problems.is_empty()) => "degraded",
        _ => "up",
    };
    // Replicas share one consumer and one outbox, so the latest heartbeat represents all of them.
    let latest = beats.iter().max_by_key(|beat| beat.received);
    let outbox = latest.and_then(|beat| beat.details.outbox.as_ref());
    let subscribers = subscribers(entry, beats);
    let dead_letters = subscribers.iter().map(|subscriber| heartbeats.dead_letters(&name, subscriber)).sum();
    Service {
        name,
        health: health.to_owned(),
        lag: latest.and_then(|beat| beat.heartbeat.pending),
        outbox_depth: outbox.map(|outbox| outbox.unsent),
        outbox_oldest_seconds: outbox.map(|outbox| outbox.oldest_seconds),
        dead_letters,
        paused: None,
        instances,
        subscribers,
    }
}

fn subscribers(entry: Option<&ServiceEntry>, beats: &[Beat]) -> Vec<Subscriber> {
    let mut all: BTreeMap<&String, Subscriber> = BTreeMap::new();
    for reaction in entry.into_iter().flat_map(|entry| &entry.reactions) {
        all.entry(&reaction.subscriber).or_default().event = Some(reaction.on.clone());
    }
    for failures in beats.iter().flat_map(|beat| &beat.details.handlers) {
        let subscriber = all.entry(&failures.subscriber).or_default();
        // Each replica has its own retries, and all count the same dead letters.
        subscriber.retrying += failures.retrying_count;
        subscriber.parked = subscriber.parked.max(failures.parked);
        subscriber.dead = subscriber.dead.max(failures.dead);
    }
    all.into_iter().map(|(name, subscriber)| Subscriber { name: name.clone(), ..subscriber }).collect()
}

fn instance(Beat { heartbeat, details, received }: &Beat) -> Instance {
    let unreachable =
        [("database", &details.database), ("NATS", &details.nats)].into_iter().filter_map(|(name, reach)| {
            let reach = reach.as_ref().filter(|reach| !reach.ok)?;
            Some(format!("{name}: {}", reach.detail.as_deref().unwrap_or("unavailable")))
        });
    let failed = details.outbox.iter().filter(|outbox| outbox.failed > 0);
    let failed = failed.map(|outbox| format!("outbox: {} events could not be published", outbox.failed));
    Instance {
        id: heartbeat.instance,
        build: details.build.clone(),
        started_at: details.started_at.map(Time),
        seen_ms_ago: u64::try_from(received.elapsed().as_millis()).unwrap_or(u64::MAX),
        in_flight: details.in_flight,
        clock_offset_ms: details.clock_offset_ms,
        problems: unreachable.chain(failed).chain(details.rollback.iter().map(ToString::to_string)).collect(),
    }
}
