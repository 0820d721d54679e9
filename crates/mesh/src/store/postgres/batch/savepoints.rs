//! Whether handlers that share a transaction have a savepoint each. Pure.
//!
//! A savepoint costs every handler a round trip and a subtransaction, and only the few that fail need one. So handlers
//! share a transaction without any while nothing fails. The first failure takes the whole transaction back; all of it runs
//! again with savepoints, as do the next transactions, until enough of them have shown that nothing fails any more.

use std::sync::atomic::{AtomicU32, Ordering};

/// Transactions with savepoints after a failure. Rare failures cost one more run of their company each; where failures are
/// frequent, savepoints stay.
const TRANSACTIONS: u32 = 32;

/// What the transactions of one service have shown.
#[derive(Debug, Default)]
pub(crate) struct Care(AtomicU32);

impl Care {
    /// Whether the next transaction has savepoints.
    pub(super) fn is_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// A handler failed.
    pub(super) fn failed(&self) {
        self.0.store(TRANSACTIONS, Ordering::Relaxed);
    }

    /// In a transaction with savepoints nothing failed.
    pub(super) fn went_well(&self) {
        // Two that end at once count as two; at none left it stays there.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn care_is_taken_from_a_failure_on_until_nothing_has_failed_for_long() {
        let care = Care::default();
        assert!(!care.is_due(), "nothing has failed yet");
        care.went_well();
        assert!(!care.is_due());
        care.failed();
        (1..TRANSACTIONS).for_each(|_| care.went_well());
        assert!(care.is_due());
        care.failed();
        (1..TRANSACTIONS).for_each(|_| care.went_well());
        assert!(care.is_due(), "counted anew from the last failure");
        care.went_well();
        assert!(!care.is_due());
    }
}
