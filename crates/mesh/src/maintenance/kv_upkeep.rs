//! What a process without a database looks after besides its work: its connection, its buckets, its gauges.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use super::upkeep::check_broker;
use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::metrics;
use crate::nats::Broker;
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::Counted;
use crate::store::kv::declared::Buckets;

/// How often all of it is looked at.
const EVERY: Duration = Duration::from_secs(5);

/// Looks after the process until it stops.
pub(crate) async fn run(buckets: Buckets, inbox: KvInbox, broker: Arc<Broker>, lifecycle: Lifecycle) {
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut counted = Counted::default();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = lifecycle.soft().cancelled() => return,
        }
        check_broker(&broker, &lifecycle).await;
        match buckets.check(&broker).await {
            Ok(()) => lifecycle.readiness().holds(Check::Buckets),
            Err(error) => lifecycle.readiness().fails(Check::Buckets, error.to_string()),
        }
        if let Some(counts) = inbox.context().background.record("gauges", inbox.letters().count(&mut counted).await) {
            metrics::dead_letters(counts.parked, counts.going_on, counts.dead);
        }
    }
}
