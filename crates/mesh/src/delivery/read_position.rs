//! How far a service has settled the stream, and whether events have expired beyond that. No I/O.

use std::time::Duration;

use envelope::Timestamp;
use protocol::gap::Gap;
use serde::{Deserialize, Serialize};

use crate::nats::stream::{ConsumerPosition, StreamState};

/// How much later than [`ReadPosition::taken_at`] a settled event may seem to be stored, since the servers' clocks differ.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// The service has settled each of its events that was stored before `since`, or that precedes `next_sequence`. The later of two
/// positions is the greater. It is stored as JSON, so later builds must be able to read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ReadPosition {
    /// By the clock of the NATS server. Unlike a sequence, it also holds in a stream that was restored or recreated.
    pub(crate) since: Timestamp,
    pub(crate) next_sequence: u64,
    pub(crate) stream_created: Timestamp,
    /// All that precedes `next_sequence` was stored by then.
    pub(crate) taken_at: Timestamp,
}

impl ReadPosition {
    /// The position of a service that has recorded none. Events that are older than its consumer may expire while it reads them.
    pub(crate) fn first(stream: &StreamState, consumer: &ConsumerPosition) -> Self {
        Self {
            since: consumer.created.into(),
            next_sequence: consumer.acknowledged + 1,
            stream_created: stream.created.into(),
            taken_at: stream.read_at.into(),
        }
    }

    pub(crate) fn after(gap: &Gap) -> Self {
        Self {
            since: gap.until,
            next_sequence: gap.next_sequence,
            stream_created: gap.stream_created,
            taken_at: gap.until,
        }
    }

    /// The same position in the present stream, whose sequences may have been given out again.
    pub(crate) fn within(self, stream: &StreamState, consumer: &ConsumerPosition) -> Self {
        let stream_created = stream.created.into();
        let is_recreated = stream_created != self.stream_created;
        let is_reused = stream.first_sequence < self.next_sequence
            && stream.first_stored_at.is_some_and(|first| first > self.taken_at.as_offset() + CLOCK_TOLERANCE);
        let is_restored = is_reused || stream.last_sequence + 1 < self.next_sequence;
        if !is_recreated && !is_restored {
            return self;
        }
        // Publishers fill a stream only with the events that it would still have, so older ones precede all its sequences.
        let is_older_than_refill = stream.max_age.is_some_and(|age| self.since.as_offset() + age < stream.read_at);
        let next_sequence = match (is_older_than_refill, is_recreated) {
            (true, _) => 0,
            (false, true) => 1,
            (false, false) => consumer.acknowledged + 1,
        };
        Self { since: self.since, next_sequence, stream_created, taken_at: stream.read_at.into() }
    }

    /// The events after this position that have left the stream, if any. The position is [`within`](Self::within) that stream.
    pub(crate) fn gap(&self, stream: &StreamState) -> Option<Gap> {
        let next_sequence = stream.first_sequence.max(1);
        // An empty stream may not know when its last message was stored.
        let last_stored_at = Some(stream.last_stored_at).filter(|last| *last >= stream.created);
        let until = stream.first_stored_at.or(last_stored_at).unwrap_or(stream.read_at).into();
        let gap = Gap { from: self.since, until, stream_created: self.stream_created, next_sequence };
        (next_sequence > self.next_sequence && until >= self.since).then_some(gap)
    }

    /// Moves on to a later place in the same stream.
    pub(crate) fn advance(&mut self, next_sequence: u64, since: impl Into<Timestamp>) {
        self.next_sequence = self.next_sequence.max(next_sequence);
        self.since = self.since.max(since.into());
    }
}

#[cfg(test)]
mod tests {
    use time::OffsetDateTime;

    use super::*;
    use crate::nats::stream::stream_of;

    fn at(second: u64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::from_secs(second)
    }

    fn consumer(created: u64, acknowledged: u64) -> ConsumerPosition {
        ConsumerPosition {
            created: at(created),
            acknowledged,
            is_floor_known: true,
            delivered: acknowledged,
            in_flight: 0,
            waiting: 0,
        }
    }

    /// Whether a service that had settled the first 100 events finds a gap.
    fn has_gap(stream: StreamState, acknowledged: u64) -> bool {
        let position = ReadPosition::first(&stream_of(1, 100), &consumer(100, 100));
        position.within(&stream, &consumer(0, acknowledged)).gap(&stream).is_some()
    }

    #[test]
    fn only_events_after_the_position_are_a_gap() {
        assert!(!has_gap(stream_of(101, 200), 7));
        assert!(!has_gap(stream_of(101, 100), 7));
        assert!(has_gap(stream_of(102, 200), 7));
        assert!(has_gap(stream_of(102, 101), 101), "the server acknowledges what expires in flight");
    }

    #[test]
    fn a_new_consumer_is_not_owed_what_is_older_than_itself() {
        let position = ReadPosition::first(&stream_of(11, 100), &consumer(100, 10));
        assert_eq!(position.gap(&stream_of(50, 200)), None);
        assert!(position.gap(&stream_of(150, 200)).is_some());
    }

    #[test]
    fn another_stream_is_judged_by_time() {
        assert!(!has_gap(stream_of(40, 60), 7), "it was restored");
        let refilled = |first| StreamState { first_stored_at: Some(at(300)), ..stream_of(first, 150) };
        assert!(has_gap(refilled(90), 60), "it was restored, and what was stored again has expired");

        let recreated = |first| StreamState { created: at(120), ..refilled(first) };
        assert!(!has_gap(recreated(1), 0));
        assert!(has_gap(recreated(2), 0));
        let late = StreamState { max_age: Some(Duration::from_secs(10)), ..recreated(1) };
        assert!(has_gap(late, 0), "publishers have not sent the older events again");
        assert!(!has_gap(StreamState { created: at(120), ..stream_of(50, 150) }, 49), "a mirror reaches back");
    }
}
