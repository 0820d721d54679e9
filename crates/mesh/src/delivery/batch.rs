//! Settles several first deliveries with one commit, where the store can.
//!
//! A batch never decides a failure. A delivery that fails in it is rolled back without using an attempt, and runs alone.

use std::sync::Arc;
use std::time::Duration;

use envelope::HOPS_MAX;

use super::execution::abort_late;
use super::{BatchError, Delivery, ErasedSubscriber, Inbox, Incoming, Next, Unit, Verdict};

/// Most savepoints of one transaction. A backend remembers 64 subtransactions where every snapshot of the server can see
/// them; with more, each look at a row has to search for them.
pub(crate) const PARTS_MAX: usize = 60;

/// How long a shared transaction starts handlers. What it has not come to by then is delivered alone.
pub(crate) const SHARED_MAX: Duration = Duration::from_secs(1);

impl<I: Inbox> Delivery<I> {
    /// Whether the delivery may share a transaction: nothing about it has to be counted, put off or kept first.
    pub(crate) fn may_share(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        next: Next,
    ) -> bool {
        let plain = incoming.metadata().is_ok_and(|metadata| {
            metadata.hops <= HOPS_MAX && metadata.event_type.major <= subscriber.event_type().major
        });
        let is_held = self.context.history.held().keys.contains(incoming.key());
        I::SHARES
            && plain
            && !is_held
            && subscriber.shares_transactions()
            && subscriber.call_permits().is_none()
            && next == Next::First
            && !self.running.contains(incoming.id(), subscriber.name())
    }

    /// Delivers the units in one transaction. None for each that has to be delivered alone.
    pub(crate) async fn deliver_together(&self, units: Vec<Unit<I::Context>>) -> Vec<Option<Verdict>> {
        let count = units.len();
        let running: Vec<_> =
            units.iter().map(|unit| self.running.enter(unit.incoming.id(), unit.subscriber.name())).collect();
        let timeout = longest(&units);
        let work = self.inbox.clone().run_together(units);
        // A task of its own, as for a single execution: nothing cancels it, and a panic ends there.
        let mut task = tokio::spawn(async move {
            let _running = running;
            work.await
        });
        match tokio::time::timeout(timeout, &mut task).await {
            Ok(Ok(Ok(verdicts))) => verdicts,
            Ok(Ok(Err(BatchError::Outage(error)))) => vec![Some(self.unavailable(&error)); count],
            Ok(Ok(Err(BatchError::Failed(error)))) => alone(count, &error),
            Ok(Err(panicked)) => alone(count, &panicked),
            Err(_) => {
                abort_late(task);
                alone(count, &format_args!("it took longer than {timeout:?}"))
            }
        }
    }
}

/// How long a shared transaction may take, with the second run that a failure costs. A handler has its own limit; a statement
/// on a connection that has died without a word has none.
fn longest<Context>(units: &[Unit<Context>]) -> Duration {
    let handler = units.iter().map(|unit| unit.subscriber.policy().timeout).max().unwrap_or_default();
    2 * (SHARED_MAX + handler)
}

pub(crate) fn alone(count: usize, why: &dyn std::fmt::Display) -> Vec<Option<Verdict>> {
    tracing::debug!(%why, count, "a shared transaction came to nothing; its deliveries run alone");
    vec![None; count]
}
