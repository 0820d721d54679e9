//! Periodic checks of a process without a database: its connection, its buckets and its gauges.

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

/// The interval between checks.
const EVERY: Duration = Duration::from_secs(5);

/// Runs the checks until the process stops.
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
