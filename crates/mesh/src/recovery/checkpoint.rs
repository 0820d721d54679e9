//! The checkpoint: the stream positions up to which the database is known to be complete.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::serde::rfc3339;

use crate::delivery::Registry;
use crate::nats::stream::{ConsumerPosition, StreamState};

/// Stored as JSON in `mesh.history`, so later builds must be able to read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    #[serde(with = "rfc3339")]
    pub(super) stream_created: OffsetDateTime,
    /// The database knows the service's own events up to here.
    pub(super) last_sequence: u64,
    /// When that event was stored, to find the same position in another stream.
    #[serde(with = "rfc3339")]
    pub(super) last_stored_at: OffsetDateTime,
    /// None without a consumer.
    #[serde(with = "rfc3339::option")]
    pub(super) consumer_created: Option<OffsetDateTime>,
    /// Every delivery up to here is in the inbox.
    pub(super) acknowledged: u64,
    /// The subscribers at the time. One that was added later has lost nothing if it lacks an earlier event.
    pub(super) subscribers: Vec<String>,
    /// Where the consumer's unfinished work begins, if it has any.
    #[serde(default)]
    pub(super) backlog_from: Option<u64>,
    /// Deliveries up to here were left to the consumer after a failover, and may include one that was acknowledged and then lost.
    #[serde(default)]
    pub(super) unconfirmed: Option<u64>,
}

impl Checkpoint {
    pub(super) fn of(state: &StreamState, registry: &Registry) -> Self {
        let unfinished = state.consumer.filter(|consumer| consumer.in_flight + consumer.waiting > 0);
        Self {
            stream_created: state.created,
            last_sequence: state.last_sequence,
            last_stored_at: state.last_stored_at,
            consumer_created: state.consumer.map(|consumer| consumer.created),
            acknowledged: state.consumer.map_or(state.last_sequence, |consumer| consumer.acknowledged),
            subscribers: registry.iter().map(|subscriber| subscriber.name().to_owned()).collect(),
            // The floor of a consumer of rare events may precede the stream's first message, and is then meaningless.
            backlog_from: unfinished.map(|it| it.acknowledged + 1).filter(|from| *from >= state.first_sequence),
            unconfirmed: None,
        }
    }

    /// Whether the checkpoint's sequences are valid in this stream.
    pub(super) fn is_in(&self, state: &StreamState) -> bool {
        state.created == self.stream_created && state.last_sequence >= self.last_sequence
    }

    /// The position of the consumer, unless that was recreated since.
    pub(super) fn same_consumer(&self, state: &StreamState) -> Option<ConsumerPosition> {
        state.consumer.filter(|consumer| self.consumer_created == Some(consumer.created))
    }

    /// Fills in the consumer's floor from the checkpoint while the server reports none, in which case it has not moved.
    pub(super) fn fill_floor(&self, mut state: StreamState) -> StreamState {
        if let Some(consumer) = self.same_consumer(&state).filter(|consumer| !consumer.is_floor_known) {
            state.consumer =
                Some(ConsumerPosition { acknowledged: self.acknowledged.min(consumer.delivered), ..consumer });
        }
        state
    }

    /// The time up to which the stream no longer has the events that followed the checkpoint. None when it has them all.
    ///
    /// A stream that was recreated during a plain restart of the database is refilled from that database, and is no gap.
    pub(super) fn gap_until(
        &self,
        state: &StreamState,
        is_restart: bool,
        now: OffsetDateTime,
    ) -> Option<OffsetDateTime> {
        let has_gap = if self.is_in(state) {
            // A lagging consumer may have handled its expired backlog at any time since.
            if self.backlog_from.is_some_and(|from| from < state.first_sequence) {
                return Some(now);
            }
            self.last_sequence + 1 < state.first_sequence
        } else {
            let reaches_back = state.first_stored_at.is_some_and(|first| first <= self.last_stored_at);
            !reaches_back && (!is_restart || state.first_sequence > 1)
        };
        has_gap.then(|| state.first_stored_at.unwrap_or(now))
    }

    /// Whether the service may have published or handled one of these sequences after the checkpoint. `start` is the first that
    /// was stored after it.
    pub(super) fn is_followed_by(&self, sequences: &[u64], start: u64) -> bool {
        let unconfirmed = self.unconfirmed.map(|_| self.acknowledged + 1);
        let from = [self.backlog_from, unconfirmed].into_iter().flatten().fold(start, u64::min);
        sequences.iter().any(|sequence| *sequence >= from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nats::stream::stream_of;

    fn at(second: u64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_secs(second)
    }

    #[test]
    fn first_deliveries_of_a_late_consumer_do_not_count_as_acknowledged() {
        let idle = ConsumerPosition {
            created: at(0),
            acknowledged: 10,
            is_floor_known: true,
            delivered: 10,
            in_flight: 0,
            waiting: 0,
        };
        let checkpoint =
            Checkpoint::of(&StreamState { consumer: Some(idle), ..stream_of(1, 10) }, &Registry::default());
        let busy = ConsumerPosition { acknowledged: 13, is_floor_known: false, delivered: 13, in_flight: 3, ..idle };
        let floor = |it| {
            checkpoint.fill_floor(StreamState { consumer: Some(it), ..stream_of(1, 13) }).consumer.unwrap().acknowledged
        };
        assert_eq!([busy, ConsumerPosition { created: at(1), ..busy }].map(floor), [10, 13]);
    }

    #[test]
    fn events_after_the_checkpoint_that_left_the_stream_are_a_gap() {
        let checkpoint = Checkpoint::of(&stream_of(1, 10), &Registry::default());
        let now = at(99);
        let gap = |state| checkpoint.gap_until(&state, true, now);
        assert_eq!([stream_of(1, 20), stream_of(11, 20), stream_of(11, 10)].map(gap), [None; 3]);
        assert_eq!([stream_of(12, 20), stream_of(21, 20)].map(gap), [Some(at(12)), Some(now)]);

        let mirror = |first| StreamState { created: at(50), ..stream_of(first, 20) };
        assert_eq!([mirror(10), mirror(15)].map(gap), [None, Some(at(15))]);
        let recreated = StreamState { first_stored_at: Some(at(51)), ..mirror(1) };
        assert_eq!((gap(recreated), checkpoint.gap_until(&recreated, false, now)), (None, Some(at(51))));

        let consumer = Some(ConsumerPosition {
            created: at(0),
            acknowledged: 4,
            is_floor_known: true,
            delivered: 6,
            in_flight: 2,
            waiting: 4,
        });
        let lagging = Checkpoint::of(&StreamState { consumer, ..stream_of(1, 10) }, &Registry::default());
        assert_eq!([5, 6].map(|first| lagging.gap_until(&stream_of(first, 20), true, now)), [None, Some(now)]);

        let follows = |checkpoint: &Checkpoint, deleted| checkpoint.is_followed_by(&[2, deleted], 11);
        assert_eq!([10, 11].map(|deleted| follows(&checkpoint, deleted)), [false, true]);
        assert_eq!([4, 5].map(|deleted| follows(&lagging, deleted)), [false, true]);
    }
}
