//! Decides whether the handlers in a shared transaction get savepoints. No I/O.
//!
//! A savepoint costs every handler a round trip and a subtransaction, and only the few that fail need one. So there are none
//! while nothing fails. The first failure rolls the whole transaction back. It is rerun with savepoints, as are the next
//! transactions, until enough of them have succeeded.

use std::sync::atomic::{AtomicU32, Ordering};

/// The maximum number of savepoints per transaction. A backend caches 64 subtransaction ids in shared memory; beyond that,
/// visibility checks across the server must look them up.
pub(super) const PARTS_MAX: usize = 60;

/// How many transactions use savepoints after a failure. Rare failures each cost one rerun of their batch; with frequent
/// failures, savepoints stay on.
const TRANSACTIONS: u32 = 32;

/// The number of transactions that will still use savepoints.
#[derive(Debug, Default)]
pub(crate) struct SavepointPolicy(AtomicU32);

impl SavepointPolicy {
    /// Whether the next transaction has savepoints.
    pub(super) fn is_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// A handler failed.
    pub(super) fn failed(&self) {
        self.0.store(TRANSACTIONS, Ordering::Relaxed);
    }

    /// Records a transaction with savepoints in which nothing failed.
    pub(super) fn went_well(&self) {
        // An atomic decrement that stops at zero.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn savepoints_stay_on_after_a_failure_until_enough_successes() {
        let policy = SavepointPolicy::default();
        assert!(!policy.is_due(), "nothing has failed yet");
        policy.went_well();
        assert!(!policy.is_due());
        policy.failed();
        (1..TRANSACTIONS).for_each(|_| policy.went_well());
        assert!(policy.is_due());
        policy.failed();
        (1..TRANSACTIONS).for_each(|_| policy.went_well());
        assert!(policy.is_due(), "counted anew from the last failure");
        policy.went_well();
        assert!(!policy.is_due());
    }
}
