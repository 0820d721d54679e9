//! Which handlers are executing right now in this process.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use uuid::Uuid;

/// The wait before it is looked again whether an execution that is in the way has ended.
pub(crate) const RUNNING_DELAY: Duration = Duration::from_secs(2);

/// A delivery by its fact and its subscriber.
type Key = (Uuid, &'static str);

/// The executions of this process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Executions {
    running: Arc<Mutex<HashSet<Key>>>,
    /// Raised when one has ended.
    ended: Arc<Notify>,
}

/// One of them, until it is dropped.
#[derive(Debug)]
pub(crate) struct Running {
    executions: Executions,
    key: Key,
}

impl Executions {
    /// Whether an execution of the delivery has begun here and not ended.
    pub(crate) fn contains(&self, event_id: Uuid, subscriber: &'static str) -> bool {
        self.lock().contains(&(event_id, subscriber))
    }

    /// Waits until no execution of the delivery runs here.
    pub(super) async fn ended(&self, event_id: Uuid, subscriber: &'static str) {
        loop {
            let ended = self.ended.notified();
            if !self.contains(event_id, subscriber) {
                return;
            }
            ended.await;
        }
    }

    /// Begins the execution of a delivery.
    pub(crate) fn enter(&self, event_id: Uuid, subscriber: &'static str) -> Running {
        let key = (event_id, subscriber);
        self.lock().insert(key);
        Running { executions: self.clone(), key }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Key>> {
        // The set is whole between any two statements, so a panic elsewhere does not spoil it.
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.executions.lock().remove(&self.key);
        self.executions.ended.notify_waiters();
    }
}
