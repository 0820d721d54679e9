//! Checks that a message whose id is already recorded is really a duplicate, before it is acknowledged.
//!
//! Only such messages pay for this lookup, and they never share a transaction.

use super::{DeadReason, Delivery, ErasedSubscriber, Inbox, Incoming, Setback, Verdict};
use crate::base::metrics;

impl<I: Inbox> Delivery<I> {
    /// The final verdict of a delivery whose claim has found a record.
    pub(crate) async fn check_duplicate(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
    ) -> Verdict {
        let name = subscriber.name();
        let first = match self.inbox.content(incoming.id(), name).await {
            Ok(first) => first,
            Err(error) => return self.unavailable(&error),
        };
        if first.is_some_and(|first| first.contradicts(incoming.content())) {
            return self.keep_conflict(name, incoming).await;
        }
        let was_unread = first.is_some_and(|first| !subscriber.reads().iter().any(|version| first.is_of(version)));
        if was_unread
            && !subscriber.lacks_version_of(incoming)
            && let Err(error) = self.inbox.replace_unread(name, incoming).await
        {
            return self.unavailable(&error);
        }
        metrics::duplicate(name);
        self.context.ops.duplicate(name);
        Verdict::Duplicate
    }

    /// Dead-letters a different event with a used id. It gets an id of its own, under which a redrive handles it.
    async fn keep_conflict(&self, subscriber: &'static str, incoming: &Incoming) -> Verdict {
        let detail = format!(
            "the id {} was used before for other content; a redrive handles this as a second event, \
             and a discard keeps only the first",
            incoming.id()
        );
        let second = incoming.recorded_as(incoming.conflict_id());
        let outcome = Setback::Dead(DeadReason::IdConflict, detail);
        let verdict = self.dead_letter(subscriber, second.as_ref().unwrap_or(incoming), 0, &outcome).await;
        if verdict == outcome.verdict() {
            metrics::id_conflict(subscriber);
        }
        verdict
    }
}
