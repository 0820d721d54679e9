//! Assembles a heartbeat.

use envelope::Timestamp;
use protocol::heartbeat::{Heartbeat, Reach};
use sha2::{Digest, Sha256};

use super::position::ReportedPosition;
use crate::base::context::ServiceContext;
use crate::delivery::Registry;

/// The heartbeat fields that are constant for the life of a process.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) contract: String,
    pub(super) subscribers: Vec<&'static str>,
    pub(super) started_at: Timestamp,
}

impl Identity {
    /// Creates the identity of a process that runs the subscribers in `registry`.
    pub(super) fn new<C>(registry: &Registry<C>, started_at: Timestamp) -> Self {
        let mut subscriptions: Vec<String> =
            registry.iter().map(|subscriber| format!("{} {}\n", subscriber.name(), subscriber.event_type())).collect();
        subscriptions.sort();
        let hash = Sha256::digest(subscriptions.concat());
        Self {
            contract: hex::encode(&hash[..8]),
            subscribers: registry.iter().map(|subscriber| subscriber.name()).collect(),
            started_at,
        }
    }
}

pub(super) fn heartbeat(
    context: &ServiceContext,
    identity: &Identity,
    number: u64,
    position: Option<ReportedPosition>,
    (database, nats): (Option<Reach>, Reach),
) -> Heartbeat {
    let ops = &context.ops;
    Heartbeat {
        kind: "heartbeat".to_owned(),
        service: context.name.to_owned(),
        build: context.build.to_owned(),
        contract: identity.contract.clone(),
        instance: context.instance,
        started_at: identity.started_at,
        at: context.clock.now(),
        number,
        outbox: ops.outbox_now(),
        database,
        rollback: context.history.held().rollback.clone(),
        nats,
        clock_offset_ms: position.and_then(|position| position.clock_offset_ms),
        in_flight: ops.in_flight_now(),
        pending: position.map(|position| position.pending),
        unacknowledged: position.map(|position| position.unacknowledged),
        handlers: ops.handlers(&identity.subscribers, position.map(|position| position.watermark)),
        events_dropped: ops.events_dropped(),
    }
}
