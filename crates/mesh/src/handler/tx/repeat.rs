//! Supports failover recovery: redoing a lost transaction whose events are in the stream, and refusing events of held keys.

use bytes::Bytes;
use capture::StoredEvent;
use envelope::{FlowContext, Timestamp};
use std::collections::HashSet;
use std::sync::Arc;
use uuid::Uuid;

use super::{Cause, Database, Tx};
use crate::base::context::ServiceContext;
use crate::outbox::held::{self, Diverged, Published};
use crate::outbox::{PublishError, StagedEvent};

/// The header of a request's first event from which its `Idempotency-Key` can be restored.
pub(crate) const REQUEST_DIGEST: &str = "ce-requestdigest";

/// A reply as it is stored with an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredReply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Bytes,
}

/// The state that a transaction needs to be redone later, or because it is itself a redo.
#[derive(Debug, Default)]
pub(crate) struct Repeat {
    /// The value of [`REQUEST_DIGEST`] for the current request.
    pub(crate) request_digest: Option<String>,
    /// The value of [`CE_GAVEUP`](envelope::headers::CE_GAVEUP), if the handler is that of a call that gave up.
    pub(crate) gave_up: Option<String>,
    /// The records of requests that are not stored yet, each with its first event.
    pub(crate) records: Vec<(Uuid, String)>,
    /// The reply of a request that was redone.
    pub(crate) reply: Option<StoredReply>,
    /// Whether staged events are compared with the held ones before the commit. If so, publishing does not refuse held keys.
    pub(crate) is_compared: bool,
    /// See [`Tx::original_time`].
    pub(crate) original_time: Option<Timestamp>,
}

impl Tx {
    /// Returns when the original transaction began, if this one redoes a transaction that the database lost in a rollback. That is
    /// the time of the events that it published. Otherwise returns `None`.
    ///
    /// Store it where the first run stores `now()`, as in `coalesce($1, now())`, so that a redo keeps creation times and deadlines.
    #[must_use]
    pub fn original_time(&self) -> Option<Timestamp> {
        self.repeat.original_time
    }

    /// Begins a transaction in which the request or timer tick that published `event` derives the same ids again.
    pub(crate) async fn begin_redo(
        database: &Database,
        context: &Arc<ServiceContext>,
        event: &StoredEvent,
    ) -> sqlx::Result<Self> {
        let metadata = event.metadata();
        let mut tx = Self::begin_root(database, context, event.emitter(), event.occurrence()).await?;
        if let Some(event_id) = metadata.causation_id {
            let hops = metadata.hops.saturating_sub(1);
            let correlation_id = metadata.started_by().unwrap_or(metadata.correlation_id);
            tx.continue_flow(Cause { event_id, correlation_id, hops });
        }
        tx.replace_context(FlowContext::of(metadata));
        Ok(tx)
    }

    /// Checks that these events are staged, and leaves them out of the outbox.
    pub(crate) fn take_published(&mut self, published: &[Published]) -> Result<(), Diverged> {
        held::take(&mut self.staged, published)
    }

    /// The number of events that are only staged or only published, by their types, keys and bodies.
    pub(crate) fn count_differences(&self, published: &[Published]) -> usize {
        let staged: HashSet<_> = self.staged.iter().map(|it| (&it.event_type, &it.key, &it.payload)).collect();
        let published: HashSet<_> = published.iter().map(|it| (&it.event_type, &it.key, &it.payload)).collect();
        staged.symmetric_difference(&published).count()
    }

    /// Keeps the record of the current request, if that has published an event.
    pub(crate) fn record_request(&mut self, record: &str) {
        self.repeat
            .records
            .extend(self.staged.get(self.staged_before).map(|first| (first.event_id, record.to_owned())));
    }

    /// Records a request that has published nothing under the flow that it continues, if it has named one.
    pub(crate) async fn record_silent_request(&mut self, id: Uuid, operation: &str, record: &str) -> sqlx::Result<()> {
        let Some(flow) = self.origin.flow() else { return Ok(()) };
        let context = serde_json::Value::from_iter(self.origin.context().headers());
        let continues = self.origin.continued();
        let ticket =
            serde_json::json!({ "root": id, "subscriber": operation, "inherited": context, "continues": continues });
        let ticket = ticket.to_string();
        let insert =
            sqlx::query!("select from mesh.record_silent_request($1::text::jsonb, $2, $3)", ticket, flow, record);
        self.count_use();
        insert.execute(&mut *self.inner).await.map(drop)
    }

    pub(crate) fn staged_keys(&self) -> Vec<String> {
        self.staged.iter().map(|event| event.key.clone()).collect()
    }
}

/// Refuses events of held keys at publish time, not at the commit, so that a timer can skip the key and continue with others.
pub(super) fn refuse_held(context: &ServiceContext, staged: &[StagedEvent]) -> Result<(), PublishError> {
    let held = context.history.held();
    let is_held = |event: &&StagedEvent| held.keys.contains(&event.key) || held.ids.contains(&event.event_id);
    staged.iter().find(is_held).map_or(Ok(()), |event| Err(PublishError::Held { key: event.key.clone() }))
}
