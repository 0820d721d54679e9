//! Gives a new subscriber of a read model the events that the service's consumer has already passed.
//!
//! A replica records the fill before it runs any delivery, so the earlier events of a key come first. A fill runs no reset hook:
//! nobody has asked for it, and the tables may hold rows that the stream cannot bring back.

use envelope::Timestamp;
use protocol::rebuild::Gaps;
use tokio::time::sleep;

use super::{POLL, Rebuilder, TASK_NAME};
use crate::nats::stream::StreamState;
use crate::store::postgres::rebuild::fill;
use crate::store::postgres::rebuild::model::ReadModel;

impl Rebuilder {
    /// Tries until every subscriber is known, and then lets deliveries begin.
    pub(super) async fn admit_all(&self, models: &[ReadModel]) {
        let context = &self.delivery.context;
        for model in models {
            while context.background.record(TASK_NAME, context.links.bound(self.admit(model)).await).is_none() {
                sleep(POLL).await;
            }
        }
        self.admitted.cancel();
    }

    async fn admit(&self, model: &ReadModel) -> anyhow::Result<()> {
        let mut new = Vec::new();
        for subscriber in fill::unknown(self.pool(), model).await? {
            if fill::has_handled(self.pool(), &subscriber).await? {
                fill::record(self.pool(), &[subscriber], None, None).await?;
            } else {
                new.push(subscriber);
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        let model = model.only(new);
        let events = self.count(&model).await?;
        let state = self.stream.state().await?;
        let (expired, gaps) = self.missing(&model, &state).await?;
        let omission = omission(&state, expired, gaps);
        let needs_fill = events > 0 && !is_consumer_at_start(&state, events);
        let is_recorded =
            fill::record(self.pool(), &model.names, needs_fill.then_some(&state), omission.as_deref()).await?;
        if is_recorded && needs_fill {
            tracing::info!(subscribers = ?model.names, events, "a new read model is filled from the stream");
        }
        if let Some(omission) = omission.filter(|_| is_recorded) {
            tracing::warn!(subscribers = ?model.names, "{omission}");
        }
        Ok(())
    }
}

/// Whether the consumer will deliver all of these `events` anyway, as that of a new service does.
fn is_consumer_at_start(state: &StreamState, events: u64) -> bool {
    state.consumer.is_some_and(|consumer| consumer.delivered < state.first_sequence && consumer.waiting >= events)
}

/// The types of expired messages are unknown, so this cannot say that any was the read model's.
fn omission(state: &StreamState, expired: u64, gaps: Gaps) -> Option<String> {
    let mut causes = Vec::new();
    if expired > 0 {
        let begins = state.first_stored_at.map(|time| format!(", from before {}", Timestamp::from_offset(time)));
        causes.push(format!("its first {expired} messages{}", begins.unwrap_or_default()));
    }
    if gaps.total() > 0 {
        causes.push(format!("up to {} that were erased", gaps.total()));
    }
    let gone = causes.join(", and ");
    (!gone.is_empty())
        .then(|| format!("the read model may lack earlier events, because the stream no longer had {gone}"))
}
