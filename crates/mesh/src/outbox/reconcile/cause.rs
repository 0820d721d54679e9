//! Decides when a comparison with the stream is due, and why. No I/O.

use std::time::Duration;

use protocol::outbox::Reconciliation;
use time::OffsetDateTime;

use crate::nats::stream::StreamState;

/// Why the outbox is compared with the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// An operator requested it.
    Request,
    /// This replica has just taken over the task, usually at start-up.
    Start,
    /// The stream was recreated.
    StreamReplaced,
    /// The stream's last sequence is lower than before.
    SequenceFell,
    /// The client reconnected, possibly to a server with an older copy of the stream.
    Reconnect,
    /// The previous comparison failed, or republished events that must be checked again.
    Again,
    /// The regular interval has passed.
    Schedule,
}

impl Cause {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Start => "start",
            Self::StreamReplaced => "stream_replaced",
            Self::SequenceFell => "sequence_fell",
            Self::Reconnect => "reconnect",
            Self::Again => "again",
            Self::Schedule => "schedule",
        }
    }

    /// Whether the cause suggests a loss. If so, every event is checked; otherwise large sets are sampled.
    pub(super) const fn is_suspicious(self) -> bool {
        !matches!(self, Self::Schedule)
    }

    /// Whether the comparison is throttled until it finds a loss. A service that has just started or reconnected has a backlog
    /// to process.
    pub(super) const fn is_throttled(self) -> bool {
        matches!(self, Self::Schedule | Self::Start | Self::Reconnect)
    }
}

/// This replica's in-memory state, which complements the stored state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    /// Whether it has compared since it took over the task.
    pub(super) has_compared: bool,
    /// The connection was lost since it last compared.
    pub(super) has_reconnected: bool,
    /// Set if the last comparison failed: the wait after its end before any other comparison, whatever the cause.
    pub(super) pause: Option<Duration>,
    /// Set if the last comparison republished events: the wait after its end before they are checked again.
    pub(super) again_after: Option<Duration>,
    /// The regular interval between comparisons.
    pub(super) every: Duration,
}

/// Evidence that the stream was recreated or truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rollback {
    /// The last sequence that is remembered.
    pub(super) last_sequence_before: u64,
    /// The last sequence now.
    pub(super) last_sequence: u64,
    /// When the current stream was created.
    pub(super) created: OffsetDateTime,
    /// Whether the creation time has changed.
    pub(super) created_anew: bool,
}

/// Detects a stream that was recreated, or that ends earlier than before.
pub(super) fn rollback(state: &Reconciliation, stream: StreamState) -> Option<Rollback> {
    let created_anew = state.stream_created.is_some_and(|created| created != stream.created);
    let last_sequence_before = state.last_sequence?.unsigned_abs();
    (created_anew || stream.last_sequence < last_sequence_before).then_some(Rollback {
        last_sequence_before,
        last_sequence: stream.last_sequence,
        created: stream.created,
        created_anew,
    })
}

/// Why a comparison is due, if one is.
pub(super) fn due(state: &Reconciliation, stream: StreamState, moment: Moment) -> Option<Cause> {
    let rollback = rollback(state, stream);
    let replaced = rollback.is_some_and(|rollback| rollback.created_anew);
    let idle = state.finished_at.map(|finished| state.now - finished);
    // An end time in the future means that the clock was set back.
    let has_waited = |wait: Duration| idle.is_none_or(|idle| idle >= wait || idle.is_negative());
    if moment.pause.is_some_and(|pause| !has_waited(pause)) {
        return None;
    }
    [
        (state.requested_at.is_some(), Cause::Request),
        (!moment.has_compared, Cause::Start),
        (replaced, Cause::StreamReplaced),
        (rollback.is_some(), Cause::SequenceFell),
        (moment.has_reconnected, Cause::Reconnect),
        (moment.pause.is_some(), Cause::Again),
        (moment.again_after.is_some_and(has_waited), Cause::Again),
        (has_waited(moment.every), Cause::Schedule),
    ]
    .into_iter()
    .find_map(|(is_due, cause)| is_due.then_some(cause))
}

#[cfg(test)]
mod tests;
