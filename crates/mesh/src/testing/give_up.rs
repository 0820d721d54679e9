//! Lets a test skip the attempts of a call.

use std::sync::Arc;

use envelope::{Event, EventType};

use super::{TestBed, message};
use crate::delivery::{Incoming, Next, Runs, Verdict};
use crate::store::postgres::give_up;

impl TestBed {
    /// Runs [`give_up`](crate::CallSubscriber::give_up) of each call of the event, as if its last attempt had failed with `error`.
    /// Returns their verdicts.
    ///
    /// # Errors
    /// When no call of the event gives up, the event cannot be encoded, or the database fails.
    pub async fn give_up<E: Event>(&self, event: &E, error: &str) -> anyhow::Result<Vec<(&'static str, Verdict)>> {
        let raw = message(event, self.mesh.context().clock.draw_id())?;
        let incoming = Arc::new(Incoming::new(raw, 1, self.stored_at, false));
        let event_type = EventType::of::<E>();
        let mut verdicts = Vec::new();
        for subscriber in self.registry.subscribed(&event_type) {
            let mut prepared = Arc::clone(&subscriber).prepare(&incoming, 1)?;
            if matches!(prepared.runs(), Runs::AfterCall(call) if call.limits().is_some()) {
                give_up::store(self.pool(), incoming.id(), subscriber.name(), error).await?;
                let delivered = self.delivery.deliver(&subscriber, &incoming, &mut Next::First).await;
                verdicts.push((subscriber.name(), delivered.verdict));
            }
        }
        anyhow::ensure!(!verdicts.is_empty(), "the service has no call that gives up for {event_type}");
        Ok(verdicts)
    }
}
