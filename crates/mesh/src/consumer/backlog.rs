//! Parks the backlogs that [`ordering::Crowding`] picks, so that they leave the acknowledgement window.

use std::sync::Arc;

use tokio::time::Instant;

use super::Consumer;
use super::message::Pending;
use super::work::report;
use crate::delivery::{AttemptVerdict, Delivery, Inbox, Verdict, Waiting};

/// Replicas that do not divide the buckets do not know their number. Each acts as if it had half of the window.
const BUCKETS_IF_UNDIVIDED: usize = ordering::BUCKETS / 2;

impl<I: Inbox> Consumer<I> {
    /// Picks the lanes to park. Returns when to look again.
    pub(super) fn relieve_window(&mut self, now: Instant) -> Option<Instant> {
        if !I::QUEUES {
            return None;
        }
        let buckets = self.replica.as_ref().map_or(BUCKETS_IF_UNDIVIDED, |replica| replica.share.buckets());
        let may_park = |pending: &Pending<I::Context>| pending.may_queue(&self.delivery);
        self.crowding.relieve(&mut self.lanes, buckets, may_park, now.into_std()).map(Instant::from_std)
    }
}

/// Parks the messages with one commit. Returns whether they are stored.
pub(super) async fn park<I: Inbox>(delivery: &Delivery<I>, backlogs: &[Vec<Pending<I::Context>>]) -> bool {
    let mut waiting = Vec::new();
    for pending in backlogs.iter().flatten() {
        for (subscriber, next) in &pending.open {
            let incoming = Arc::clone(&pending.incoming);
            let tenant = pending.tenant.map(|tenant| tenant.id);
            waiting.push(Waiting::new(&**subscriber, incoming, *next, tenant, &delivery.order_setting));
        }
    }
    let verdicts = match delivery.queue(&waiting).await {
        Ok(verdicts) => verdicts,
        Err(error) => {
            tracing::warn!(%error, "a backlog could not be parked, and still fills the acknowledgement window");
            return false;
        }
    };
    let subscribers = Vec::from_iter(backlogs.iter().flatten().flat_map(|pending| &pending.open));
    for (((subscriber, _), Waiting { incoming, .. }), mut verdict) in
        subscribers.into_iter().zip(&waiting).zip(verdicts)
    {
        if verdict == Verdict::Duplicate {
            verdict = delivery.check_duplicate(&**subscriber, incoming).await;
        }
        if !verdict.is_settled() {
            return false;
        }
        report(delivery, subscriber.name(), incoming, &AttemptVerdict { verdict, attempt: 0 });
    }
    true
}
