//! Decides how long a request may wait for a lock. No I/O.
//!
//! A request holds a connection while it waits, so a few requests a second for one locked row would take the whole pool. Therefore,
//! once a request has waited in vain, the others of its operation wait only briefly.
//!
//! Each library decides the same. `libraries/queue-cases.json` tests all three.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long after its last timeout an operation waits only briefly.
const BRIEF_FOR: Duration = Duration::from_secs(2);

/// The `lock_timeout` of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockWait {
    /// Two seconds, which is longer than PostgreSQL takes to detect a deadlock.
    Usual,
    /// 100 ms.
    Brief,
}

/// The time of each operation's last lock timeout.
#[derive(Debug, Default)]
pub(crate) struct LockWaits(Mutex<HashMap<&'static str, Instant>>);

impl LockWaits {
    pub(crate) fn of(&self, operation: &str) -> LockWait {
        let is_recent = self.timeouts().get(operation).is_some_and(|at| at.elapsed() < BRIEF_FOR);
        if is_recent { LockWait::Brief } else { LockWait::Usual }
    }

    pub(crate) fn timed_out(&self, operation: &'static str) {
        self.timeouts().insert(operation, Instant::now());
    }

    fn timeouts(&self) -> MutexGuard<'_, HashMap<&'static str, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
