//! How much of what the broker lets out waits in this process for its next try.
//!
//! A durable lets out so many messages and no more until some are acknowledged, over all replicas and all subscribers of the
//! service. A subscriber that fails for everything it hears would fill that window with waiting messages, and nobody of
//! the service would hear anything any more. Beyond the share of a process, what failed is therefore kept as a letter until
//! its next try, and acknowledged. So is what waits for long: everything that comes behind it in its key would wait in the
//! window as well.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A tenth of the `max_ack_pending` of 1,000 that the durables declare: nine replicas leave room for the tenth.
const HELD_MAX: usize = 100;

/// The longest wait for a next try that is waited for here.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The number of messages that wait in lanes whose head failed. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Held {
    messages: Arc<AtomicUsize>,
    is_unlimited: bool,
}

impl Held {
    /// For a replay, which does not wait between attempts and so never has to park one.
    pub(crate) fn unlimited() -> Self {
        Self { is_unlimited: true, ..Self::default() }
    }

    /// So many wait now.
    pub(crate) fn are(&self, messages: usize) {
        self.messages.store(messages, Ordering::Relaxed);
    }

    /// Whether one more is too many.
    pub(super) fn are_too_many(&self) -> bool {
        self.messages.load(Ordering::Relaxed) >= HELD_MAX
    }

    /// Whether a message may wait here for so long.
    pub(super) fn have_room(&self, wait: Duration) -> bool {
        self.is_unlimited || (wait <= WAIT_MAX && !self.are_too_many())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_holds_its_share_and_no_more() {
        let held = Held::default();
        let consumer = held.clone();
        for (messages, too_many) in [(0, false), (99, false), (100, true), (101, true), (1, false)] {
            consumer.are(messages);
            assert_eq!(held.are_too_many(), too_many, "{messages}");
            assert_eq!(held.have_room(Duration::from_secs(300)), !too_many, "{messages}");
            assert!(!held.have_room(Duration::from_secs(301)), "{messages}");
        }
    }
}
