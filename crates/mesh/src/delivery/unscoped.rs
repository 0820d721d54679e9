//! Recognises an external event that an earlier release recorded under its [unscoped id](Incoming::unscoped_id).

use std::sync::Arc;

use super::{Delivery, Inbox, Incoming, Outage};

impl<I: Inbox> Delivery<I> {
    /// The message under its unscoped id, if the subscriber has settled or attempted it under that id.
    pub(crate) async fn as_recorded(
        &self,
        subscriber: &'static str,
        incoming: &Incoming,
    ) -> Result<Option<Arc<Incoming>>, Outage> {
        let Some(id) = incoming.unscoped_id() else { return Ok(None) };
        let is_recorded = if self.inbox.is_concluded(id, subscriber).await? {
            // The record has no source, so only its content can show that it belongs to another producer's event.
            let content = self.inbox.content(id, subscriber).await?;
            !content.is_some_and(|content| content.contradicts(incoming.content()))
        } else {
            incoming.is_redelivery()
                && self.inbox.attempts(id, subscriber).await?.begun > 0
                && !self.inbox.is_concluded(incoming.id(), subscriber).await?
        };
        Ok(is_recorded.then(|| incoming.recorded_as(id)).flatten().map(Arc::new))
    }
}
