//! Settles several first deliveries with one commit, where the store can.
//!
//! A batch never concludes a failure, so each delivery that fails in it is then delivered alone. If its handler had sent no SQL, that
//! delivery takes the [failure](super::incoming::BatchFailures) over. Otherwise the handler is rolled back and runs again.

use std::sync::Arc;
use std::time::Duration;

use envelope::HOPS_MAX;

use super::absent;
use super::execution::abort_late;
use super::pacing::{Source, bounded};
use super::{BatchError, Delivery, ErasedSubscriber, Inbox, Incoming, Next, Outage, Setback, Unit, Verdict};
use crate::base::panics;
use crate::handler::kind::HandlerKind;
use crate::handler::tx::limits::SHARED_MAX;

impl<I: Inbox> Delivery<I> {
    /// Whether the delivery may share one of the runtime's transactions with those of other subscribers.
    pub(crate) fn may_share(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        next: Next,
    ) -> bool {
        subscriber.may_share()
            && !self.context.runs_alone.contains(subscriber.name())
            && self.is_plain(subscriber, incoming, next)
    }

    /// Whether the delivery can be in a batch: it does not have to be counted, deferred or parked first.
    pub(super) fn is_plain(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        next: Next,
    ) -> bool {
        let plain = incoming.metadata().is_ok_and(|metadata| metadata.hops <= HOPS_MAX)
            && !subscriber.lacks_version_of(incoming);
        let is_held = self.context.history.held().keys.contains(incoming.key());
        I::SHARES
            && plain
            && !is_held
            && next == Next::First
            && !self.running.contains(incoming.id(), subscriber.name())
    }

    /// Delivers the units in one transaction, and parks those that may not start in another. Returns `None` for each that must be
    /// delivered alone.
    pub(crate) async fn deliver_batch(&self, units: Vec<Unit<I::Context>>) -> Vec<Option<Verdict>> {
        let mut verdicts = vec![None; units.len()];
        let mut to_run = Vec::new();
        let mut to_park = Vec::new();
        for (index, unit) in units.into_iter().enumerate() {
            if unit.subscriber.kind() == HandlerKind::Absent {
                to_park.push((index, (unit, absent::outcome())));
                continue;
            }
            match self.known_obstacle(&*unit.subscriber, &unit.incoming, Source::Broker).await {
                Ok(Some(why)) => to_park.push((index, (unit, Setback::Postponed(Duration::ZERO, why)))),
                // It reserves its start when it runs alone.
                Ok(None) if unit.subscriber.is_rate_limited() => {}
                Ok(None) => to_run.push((index, unit)),
                Err(error) => return vec![Some(self.unavailable(&error)); verdicts.len()],
            }
        }
        let mut fill = |indexes: Vec<usize>, ended: Vec<Option<Verdict>>| {
            indexes.into_iter().zip(ended).for_each(|(index, verdict)| verdicts[index] = verdict);
        };
        if !to_run.is_empty() {
            let (indexes, units) = to_run.into_iter().unzip();
            fill(indexes, self.run_batch(units).await);
        }
        if !to_park.is_empty() {
            let (indexes, units) = to_park.into_iter().unzip();
            fill(indexes, self.park_batch(units).await);
        }
        verdicts
    }

    async fn park_batch(&self, units: Vec<(Unit<I::Context>, Setback)>) -> Vec<Option<Verdict>> {
        let count = units.len();
        let task = tokio::spawn(self.inbox.clone().park_batch(units));
        let parked = bounded(async { task.await.map_err(|panicked| Outage(panicked.to_string()))? }).await;
        parked.unwrap_or_else(|error| alone(count, &error))
    }

    async fn run_batch(&self, units: Vec<Unit<I::Context>>) -> Vec<Option<Verdict>> {
        let count = units.len();
        let running: Vec<_> =
            units.iter().map(|unit| self.running.enter(unit.incoming.id(), unit.subscriber.name())).collect();
        let timeout = longest(&units);
        let work = self.inbox.clone().run_batch(units);
        // Spawn it, as for a single execution, so that nothing cancels the transaction and a panic is contained.
        let mut task = tokio::spawn(async move {
            let _running = running;
            panics::reported(work).await
        });
        match tokio::time::timeout(timeout, &mut task).await {
            Ok(Ok(Ok(verdicts))) => verdicts,
            Ok(Ok(Err(BatchError::Outage(error)))) => vec![Some(self.unavailable(&error)); count],
            Ok(Ok(Err(BatchError::Failed(error)))) => alone(count, &error),
            Ok(Err(_)) => alone(count, &"a handler panicked"),
            Err(_) => {
                abort_late(task);
                alone(count, &format_args!("it took longer than {timeout:?}"))
            }
        }
    }
}

/// The timeout of a shared transaction, including the reruns after a failure. Handlers have their own timeouts, but a statement
/// on a silently dropped connection has none.
fn longest<Context>(units: &[Unit<Context>]) -> Duration {
    let handler = units.iter().map(|unit| unit.subscriber.policy().timeout).max().unwrap_or_default();
    2 * (SHARED_MAX + handler)
}

pub(crate) fn alone(count: usize, why: &dyn std::fmt::Display) -> Vec<Option<Verdict>> {
    tracing::debug!(%why, count, "a shared transaction failed; its deliveries run alone");
    vec![None; count]
}
