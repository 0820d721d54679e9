//! What a handler wrote to buckets: whether the server still has it can be asked.

use std::sync::{Arc, Mutex, PoisonError};

use super::bucket::{Bucket, KvError};
use crate::broker::Broker;

/// The writes of one execution. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Writes(Arc<Mutex<Vec<Write>>>);

#[derive(Debug, Clone)]
struct Write {
    bucket: Arc<str>,
    key: String,
    revision: u64,
}

impl Writes {
    /// Notes an acknowledged write.
    pub(super) fn note(&self, bucket: &Arc<str>, key: &str, revision: u64) {
        let write = Write { bucket: Arc::clone(bucket), key: key.to_owned(), revision };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(write);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    /// Whether the buckets hold all of it, or a later revision. A server that came back with an older store does not, until somebody
    /// writes those keys there.
    pub(super) async fn are_held(&self, broker: &Arc<Broker>) -> Result<bool, KvError> {
        let writes = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for Write { bucket, key, revision } in writes {
            if Bucket::new(Arc::clone(broker), &bucket).revision(&key).await? < revision {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
