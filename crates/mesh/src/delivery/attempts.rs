//! Attempts that did not settle, counted durably. A first delivery that succeeds writes nothing here.

use super::Incoming;

/// Which execution of one subscriber for one message comes next, as far as this process knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The first, with nothing to count.
    First,
    /// To be counted before it starts: an earlier one may have happened elsewhere.
    Count,
    /// The same after execution number so many failed here.
    Failed(u32),
    /// Counted already as this one; what it met was an outage, or a version from the future, not a failure.
    Counted(u32),
}

impl Next {
    /// What to do when the message arrives.
    pub(crate) fn on_arrival(incoming: &Incoming) -> Self {
        if incoming.is_redelivery() { Self::Count } else { Self::First }
    }

    /// What comes after execution `attempt` that was no failure of the message.
    pub(super) fn again(attempt: u32) -> Self {
        if attempt == 1 { Self::First } else { Self::Counted(attempt) }
    }
}

/// What is written down of the executions of a delivery that has not settled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Attempts {
    /// How many were counted.
    pub(crate) begun: u32,
    /// The number of the latest that has a line in the history; 0 when none has.
    pub(crate) ended: u32,
}

impl Attempts {
    /// As they were before execution number `attempt`, which is counted and has met an outage. If that has a line in the history,
    /// it is the note that it is the last, and the only line.
    pub(crate) fn before(self, attempt: u32) -> Self {
        Self { begun: attempt.saturating_sub(1), ended: if self.ended < attempt { self.ended } else { 0 } }
    }

    /// Whether executions were counted and none of them has failed by itself.
    pub(super) fn were_all_cut_off(self) -> bool {
        self.begun > 0 && self.ended == 0
    }
}
