//! What a handler wrote to buckets: whether the server still has it can be asked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_nats::HeaderMap;
use async_nats::jetstream::message::StreamMessage;
use uuid::Uuid;

use super::bucket::{Bucket, KvError};
use crate::broker::Broker;

/// Says which execution wrote an entry. Its revision does not: a server that comes back with an older store gives those out anew.
const EXECUTION: &str = "Mesh-Execution";

/// The newest acknowledged revision, by bucket and key.
type Revisions = BTreeMap<(Arc<str>, String), u64>;

/// The writes of one execution. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Writes {
    execution: Uuid,
    /// How often the connection had been lost when it began.
    disconnects: u64,
    revisions: Arc<Mutex<Revisions>>,
}

impl Writes {
    /// For an execution that no other shares this id with.
    pub(super) fn of(execution: Uuid, broker: &Broker) -> Self {
        Self { execution, disconnects: broker.events().disconnects(), revisions: Arc::default() }
    }

    /// Marks a write as this execution's, before it is sent.
    pub(super) fn sign(&self, headers: &mut HeaderMap) {
        headers.insert(EXECUTION, self.execution.to_string());
    }

    /// Notes an acknowledged write.
    pub(super) fn note(&self, bucket: &Arc<str>, key: &str, revision: u64) {
        self.revisions().insert((Arc::clone(bucket), key.to_owned()), revision);
    }

    /// Whether each key still has what this execution wrote last.
    ///
    /// Not when somebody else has written it since. A bucket keeps no history, so nothing tells whether that was written over this
    /// execution's entry or, after a loss, in its place; and a repeat is what handlers are ready for, a loss is not.
    pub(super) async fn are_held(&self, broker: &Arc<Broker>) -> Result<bool, KvError> {
        self.are_held_since(self.disconnects, broker).await
    }

    /// The same, where it was so when the connection had been lost this often. Over one connection the server stays the same.
    pub(super) async fn are_held_since(&self, disconnects: u64, broker: &Arc<Broker>) -> Result<bool, KvError> {
        if disconnects == broker.events().disconnects() {
            return Ok(true);
        }
        let revisions = self.revisions().clone();
        for ((bucket, key), revision) in revisions {
            let last = Bucket::new(Arc::clone(broker), &bucket).last(&key).await?;
            // A later one of its own was stored although no answer came.
            if !last.is_some_and(|last| self.has_signed(&last) && last.sequence >= revision) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_signed(&self, message: &StreamMessage) -> bool {
        message.headers.get(EXECUTION).is_some_and(|id| id.as_str().parse() == Ok(self.execution))
    }

    fn revisions(&self) -> MutexGuard<'_, Revisions> {
        self.revisions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
