//! Tracks the handlers that are executing in this process.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use uuid::Uuid;

/// The delay before a delivery that is blocked by another execution is checked again.
pub(crate) const RUNNING_DELAY: Duration = Duration::from_secs(2);

/// Identifies a delivery by its event and subscriber.
type Key = (Uuid, &'static str);

/// The executions of this process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Executions {
    running: Arc<Mutex<HashSet<Key>>>,
    /// Notified when an execution ends.
    ended: Arc<Notify>,
}

/// A guard that marks an execution as running until it is dropped.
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
        // Every operation leaves the set consistent, so a poisoned lock is safe to use.
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.executions.lock().remove(&self.key);
        self.executions.ended.notify_waiters();
    }
}
