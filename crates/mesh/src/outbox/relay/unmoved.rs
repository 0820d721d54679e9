//! Tracks acknowledged rows that the database will not let leave the outbox, although their lease is held. They would be
//! republished forever, so their keys are blocked until the rows can be moved. No I/O.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::leases::Lease;
use super::settle::{Acknowledged, Stayed, StreamIdentity};

/// How often the move is retried.
const AGAIN_EVERY: Duration = Duration::from_secs(5);

/// At this many unmoved rows the relay stops publishing: the table is at fault, not single rows.
const ROWS_MAX: usize = 1_000;

/// The rows, by their sequence.
#[derive(Debug, Default)]
pub(super) struct Unmoved {
    rows: HashMap<i64, Stayed>,
    /// When the move was last retried.
    tried: Option<Instant>,
}

impl Unmoved {
    /// Applies the result of a move: of its rows, only those that `stayed` remain.
    pub(super) fn take_in(&mut self, sequences: &[i64], stayed: Vec<Stayed>) {
        self.rows.retain(|seq, _| !sequences.contains(seq));
        self.rows.extend(stayed.into_iter().map(|row| (row.acknowledged.seq, row)));
    }

    /// Retains the rows that a lease still covers. The new holders of the other rows' groups republish those.
    pub(super) fn follow(&mut self, leases: &[Lease]) {
        self.rows.retain(|_, Stayed { acknowledged: row, .. }| {
            leases.contains(&Lease { bucket_group: row.bucket_group, epoch: row.epoch })
        });
    }

    /// The rows whose move is due for a retry. A row that an earlier stream acknowledged is dropped and its key unblocked,
    /// because this stream does not have it.
    pub(super) fn due(&mut self, identity: StreamIdentity, now: Instant) -> Vec<Acknowledged> {
        if self.rows.is_empty() || self.tried.is_some_and(|tried| now < tried + AGAIN_EVERY) {
            return Vec::new();
        }
        self.tried = Some(now);
        self.rows.retain(|_, row| row.identity == identity);
        self.rows.values().map(|row| row.acknowledged.clone()).collect()
    }

    /// The keys of the unmoved rows.
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.rows.values().map(|row| &row.key)
    }

    /// Whether so many rows are unmoved that the table itself must be at fault.
    pub(super) fn are_too_many(&self) -> bool {
        self.rows.len() >= ROWS_MAX
    }
}

#[cfg(test)]
mod tests {
    use time::OffsetDateTime;
    use uuid::Uuid;

    use super::*;

    const STREAM: StreamIdentity = StreamIdentity { created: OffsetDateTime::UNIX_EPOCH };

    fn stayed(seq: i64) -> Stayed {
        let event_id = Uuid::from_u128(1);
        let acknowledged = Acknowledged { bucket_group: 0, seq, event_id, epoch: 1, stream_sequence: seq };
        Stayed { identity: STREAM, acknowledged, key: format!("key {seq}") }
    }

    fn unmoved(sequences: std::ops::Range<i64>) -> Unmoved {
        let mut unmoved = Unmoved::default();
        unmoved.take_in(&[], sequences.map(stayed).collect());
        unmoved
    }

    #[test]
    fn moves_are_retried_periodically_until_they_succeed() {
        let now = Instant::now();
        let mut unmoved = unmoved(1..3);
        assert_eq!(unmoved.due(STREAM, now).len(), 2);
        assert_eq!(unmoved.due(STREAM, now).len(), 0, "not again at once");
        unmoved.take_in(&[1, 2], vec![stayed(2)]);
        assert_eq!(unmoved.keys().collect::<Vec<_>>(), ["key 2"]);
        assert_eq!(unmoved.due(STREAM, now + AGAIN_EVERY).len(), 1);
        unmoved.take_in(&[2], Vec::new());
        assert_eq!(unmoved.keys().count(), 0);
    }

    #[test]
    fn a_new_stream_or_lease_clears_the_unmoved_rows() {
        let mut elsewhere = unmoved(1..3);
        let another = StreamIdentity { created: OffsetDateTime::UNIX_EPOCH + Duration::from_secs(1) };
        assert!(elsewhere.due(another, Instant::now()).is_empty());
        assert_eq!(elsewhere.keys().count(), 0);

        let mut unmoved = unmoved(1..3);
        unmoved.follow(&[Lease { bucket_group: 0, epoch: 1 }]);
        assert_eq!(unmoved.keys().count(), 2);
        unmoved.follow(&[Lease { bucket_group: 0, epoch: 2 }]);
        assert_eq!(unmoved.keys().count(), 0);
    }

    #[test]
    fn many_unmoved_rows_stop_the_relay_but_a_few_do_not() {
        assert!(!unmoved(1..3).are_too_many());
        assert!(unmoved(0..1_000).are_too_many());
    }
}
