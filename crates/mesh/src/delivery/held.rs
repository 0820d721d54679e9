//! Limits the number of unacknowledged messages that wait in this process for a retry.
//!
//! A durable consumer has one acknowledgement window for all replicas and subscribers of a service. A subscriber that fails on
//! every event would fill that window with waiting messages, and the whole service would stop receiving. So beyond a process's
//! share, a failed delivery is parked until its next attempt, and acknowledged. It still holds back its key for every subscriber.
//! A delivery with a long back-off is parked too, because later events of its key would also wait in the window.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A tenth of the consumers' `max_ack_pending` of 1,000, so that nine replicas leave room for a tenth.
const HELD_MAX: usize = 100;

/// The longest back-off that is spent in memory. A delivery with a longer one is parked.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(300);

/// The number of messages that wait in lanes whose head failed. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeldMessages {
    messages: Arc<AtomicUsize>,
    is_unlimited: bool,
}

impl HeldMessages {
    /// For a replay, which does not wait between attempts and so never has to park one.
    pub(crate) fn unlimited() -> Self {
        Self { is_unlimited: true, ..Self::default() }
    }

    /// Sets the number of waiting messages.
    pub(crate) fn are(&self, messages: usize) {
        self.messages.store(messages, Ordering::Relaxed);
    }

    /// Whether the limit is reached.
    pub(super) fn are_too_many(&self) -> bool {
        self.messages.load(Ordering::Relaxed) >= HELD_MAX
    }

    /// Whether another message may wait in memory for this long.
    pub(super) fn have_room(&self, wait: Duration) -> bool {
        self.is_unlimited || (wait <= WAIT_MAX && !self.are_too_many())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_holds_its_share_and_no_more() {
        let held = HeldMessages::default();
        let consumer = held.clone();
        for (messages, too_many) in [(0, false), (99, false), (100, true), (101, true), (1, false)] {
            consumer.are(messages);
            assert_eq!(held.are_too_many(), too_many, "{messages}");
            assert_eq!(held.have_room(Duration::from_secs(300)), !too_many, "{messages}");
            assert!(!held.have_room(Duration::from_secs(301)), "{messages}");
        }
    }
}
