//! Records a handler's bucket writes, to verify after a reconnect that the server still has them.
//!
//! If a write is missing or overwritten, the handler runs again. A loss goes unnoticed if there was no disconnect, or if only the
//! handler's bucket lost writes and another replica has already acted on the inbox entry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_nats::HeaderMap;
use async_nats::jetstream::message::StreamMessage;
use uuid::Uuid;

use super::{Bucket, KvError};
use crate::nats::Broker;

/// Identifies the execution that wrote an entry. The revision cannot: a server restored from an older store reuses revisions.
const EXECUTION: &str = "Mesh-Execution";

/// The newest acknowledged write, by bucket and key.
type Newest = BTreeMap<(Arc<str>, String), Stored>;

/// An acknowledged write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored {
    pub(super) revision: u64,
    /// The disconnect count before the server confirmed the write.
    pub(super) disconnects: u64,
}

/// The writes of one execution. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Writes {
    execution: Uuid,
    newest: Arc<Mutex<Newest>>,
}

impl Writes {
    /// Creates the record for the execution with this unique id.
    pub(crate) fn of(execution: Uuid) -> Self {
        Self { execution, newest: Arc::default() }
    }

    /// Marks a write as this execution's, before it is sent.
    pub(super) fn sign(&self, headers: &mut HeaderMap) {
        headers.insert(EXECUTION, self.execution.to_string());
    }

    /// Notes an acknowledged write.
    pub(super) fn note(&self, bucket: &Arc<str>, key: &str, stored: Stored) {
        self.newest().insert((Arc::clone(bucket), key.to_owned()), stored);
    }

    /// Whether each key still has what this execution wrote last. The server is asked once after each lost connection: a loss that
    /// leaves the connection standing, as of other nodes of a cluster, is not seen.
    ///
    /// Returns false if another writer has written a key since. A bucket keeps no history, so an overwrite cannot be
    /// distinguished from a loss, and handlers tolerate a repeat but not a loss.
    pub(crate) async fn are_held(&self, broker: &Arc<Broker>) -> Result<bool, KvError> {
        let disconnects = broker.events().disconnects();
        for (place, Stored { revision, .. }) in self.before(disconnects) {
            let (bucket, key) = &place;
            let last = Bucket::new(Arc::clone(broker), bucket).last(key).await?;
            // A higher sequence is a later write of this execution that was stored but not acknowledged.
            if !last.is_some_and(|last| self.has_signed(&last) && last.sequence >= revision) {
                return Ok(false);
            }
            self.newest().entry(place).and_modify(|stored| stored.disconnects = disconnects);
        }
        Ok(true)
    }

    /// Returns the writes that were last confirmed over an earlier connection.
    fn before(&self, disconnects: u64) -> Newest {
        let newest = self.newest();
        let earlier = newest.iter().filter(|(_, stored)| stored.disconnects != disconnects);
        earlier.map(|(place, stored)| (place.clone(), *stored)).collect()
    }

    fn has_signed(&self, message: &StreamMessage) -> bool {
        message.headers.get(EXECUTION).is_some_and(|id| id.as_str().parse() == Ok(self.execution))
    }

    fn newest(&self) -> MutexGuard<'_, Newest> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
