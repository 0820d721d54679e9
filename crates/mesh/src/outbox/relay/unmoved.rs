//! Rows that the stream has acknowledged and that stay in the outbox although their lease is held, because something in the
//! database keeps them. Published again, they would be so for ever: their keys wait until the rows can be moved. Pure.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::leases::Lease;
use super::settle::{Acknowledged, Stayed, StreamIdentity};

/// How often they are moved again.
const AGAIN_EVERY: Duration = Duration::from_secs(5);

/// With so many of them nothing more is published: no row is to blame, but the outbox.
const ROWS_MAX: usize = 1_000;

/// The rows, by their sequence.
#[derive(Debug, Default)]
pub(super) struct Unmoved {
    rows: HashMap<i64, Stayed>,
    /// When they were last moved again.
    tried: Option<Instant>,
}

impl Unmoved {
    /// Takes over how a move ended: of its rows, those that `stayed` are left.
    pub(super) fn take_in(&mut self, sequences: &[i64], stayed: Vec<Stayed>) {
        self.rows.retain(|seq, _| !sequences.contains(seq));
        self.rows.extend(stayed.into_iter().map(|row| (row.acknowledged.seq, row)));
    }

    /// Keeps those that are covered by a lease. The others are published once more by whoever has their group now.
    pub(super) fn follow(&mut self, leases: &[Lease]) {
        self.rows.retain(|_, Stayed { acknowledged: row, .. }| {
            leases.contains(&Lease { bucket_group: row.bucket_group, epoch: row.epoch })
        });
    }

    /// What is to be moved again now. A row that another stream has acknowledged is not among them, and is free: this stream
    /// does not have it.
    pub(super) fn due(&mut self, identity: StreamIdentity, now: Instant) -> Vec<Acknowledged> {
        if self.rows.is_empty() || self.tried.is_some_and(|tried| now < tried + AGAIN_EVERY) {
            return Vec::new();
        }
        self.tried = Some(now);
        self.rows.retain(|_, row| row.identity == identity);
        self.rows.values().map(|row| row.acknowledged.clone()).collect()
    }

    /// Their keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.rows.values().map(|row| &row.key)
    }

    /// Whether the outbox itself is in trouble.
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
    fn what_stayed_is_moved_again_now_and_then_until_it_has_gone() {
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
    fn another_stream_and_another_lease_begin_anew() {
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
    fn an_outbox_that_keeps_everything_is_told_from_a_row_that_stays() {
        assert!(!unmoved(1..3).are_too_many());
        assert!(unmoved(0..1_000).are_too_many());
    }
}
