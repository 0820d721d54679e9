//! Counts the attempts of unsettled deliveries durably. A first delivery that succeeds writes nothing.

use super::Incoming;

/// The next attempt of one delivery, as far as this process knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The first attempt, which is not counted in the store.
    First,
    /// Count the attempt before it starts, because an earlier one may have run in another process.
    Count,
    /// Like `Count`, after this attempt failed in this process.
    Failed(u32),
    /// Already counted as this attempt, which met an outage or a newer version and did not fail.
    Counted(u32),
}

impl Next {
    /// The state of a message that has just arrived.
    pub(crate) fn on_arrival(incoming: &Incoming) -> Self {
        if incoming.is_redelivery() { Self::Count } else { Self::First }
    }

    /// The state after `attempt` ended without a failure of the message.
    pub(super) fn again(attempt: u32) -> Self {
        if attempt == 1 { Self::First } else { Self::Counted(attempt) }
    }
}

/// The stored attempt counts of an unsettled delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    /// The number of attempts started.
    pub(crate) begun: u32,
    /// The latest attempt with an entry in the error history, or 0.
    pub(crate) ended: u32,
}

impl Attempts {
    /// The counts before `attempt`, which was counted and then met an outage. If that attempt has a history entry, it is the
    /// last-attempt marker, and there are no others.
    pub(crate) fn before(self, attempt: u32) -> Self {
        Self { begun: attempt.saturating_sub(1), ended: if self.ended < attempt { self.ended } else { 0 } }
    }

    /// Whether attempts were started and all were interrupted, with no recorded failure.
    pub(super) fn were_all_interrupted(self) -> bool {
        self.begun > 0 && self.ended == 0
    }
}
