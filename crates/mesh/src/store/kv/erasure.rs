//! Finds and erases the dead letters of a service without a database. Their messages are encoded, so the operator's own
//! search of the buckets would not see into them.

use std::collections::BTreeSet;

use capture::erasure::{self, Messages, Order, Record, Search};
use futures_util::future::try_join_all;
use uuid::Uuid;

use super::dead_letters::Letter;
use super::{DEAD, INBOX, KvInbox};
use crate::nats::bucket::{KvError, Lifetime, StoredEntry, bucket_name};
use crate::store::erasure::Eraser;

/// The entries that one page reads, or that are written at a time.
const ENTRIES: usize = 250;

/// The buckets of one service.
#[derive(Debug)]
pub(crate) struct KvEraser {
    inbox: KvInbox,
    buckets: BTreeSet<String>,
}

impl KvEraser {
    /// `own` names the buckets of the service's handlers.
    pub(crate) fn new(inbox: KvInbox, own: &[&str]) -> Self {
        let buckets = [INBOX, DEAD].iter().chain(own).map(|name| bucket_name(name, inbox.context().name)).collect();
        Self { inbox, buckets }
    }
}

impl Eraser for KvEraser {
    async fn record(&self, order: &Order, _: &BTreeSet<Uuid>, _: &Messages) -> anyhow::Result<()> {
        // The key has two tokens, so no dead-letter pattern matches it.
        match self.inbox.letters().bucket().create(&format!("erasure.{}", order.id), order, Lifetime::OfBucket).await {
            Ok(_) | Err(KvError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn settle(&self, subscriber: &str, events: &BTreeSet<Uuid>) -> anyhow::Result<()> {
        for some in Vec::from_iter(events.iter().copied()).chunks(ENTRIES) {
            try_join_all(some.iter().map(|event| self.inbox.settle_erased(subscriber, *event))).await?;
        }
        Ok(())
    }

    async fn page(&self, search: &mut Search<'_>) -> anyhow::Result<Option<String>> {
        search.found.buckets.clone_from(&self.buckets);
        let letters = self.inbox.letters();
        let mut keys = Vec::new();
        for pattern in ["parked.>", "dead.>", "discarded.>"] {
            keys.extend(letters.bucket().keys(pattern).await?);
        }
        keys.retain(|key| Some(key) > search.request.cursor.as_ref());
        keys.sort_unstable();
        keys.truncate(ENTRIES);
        let next = keys.get(ENTRIES - 1).cloned();
        for StoredEntry { value: letter, .. } in letters.bucket().read_each::<Letter>(keys).await? {
            let mut text = erasure::strings_of(&serde_json::to_vec(&letter)?);
            if let Ok(message) = letters.raw(letter.event_id, &letter.subscriber, &letter.message).await? {
                text = [text, erasure::text_of(&message)].join(&0);
            }
            let flow = letter.correlation_id;
            let about = vec![letter.event_id];
            let record = Record { flow, about, is_open: !letter.is_discarded(), text: &text };
            if search.selects("dead_letter", &record) && search.request.order.is_some() {
                letters.remove(&letter.name()).await?;
            }
        }
        Ok(next)
    }
}
