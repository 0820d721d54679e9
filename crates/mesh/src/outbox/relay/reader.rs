//! Decides which rows the relay reads next, from the leased groups and their floors, the rows in flight and the blocked keys.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use sqlx::PgConnection;
use tokio::time::Instant;

use super::blocked::BlockedKeys;
use super::claim::{self, Range};
use super::floor::{self, Drawn, Evidence};
use super::leases::Lease;
use super::outcome::Publication;
use super::recent::RecentKeys;
use super::row::Row;
use crate::nats::method::BATCH_MAX;
use crate::outbox::handover::Committed;
use crate::postgres::relay_pool::{RelayConnection, RelayPool};

/// The maximum size of one round, in bytes.
const ROUND_BYTES_MAX: usize = 8 * 1_024 * 1_024;

/// The minimum interval between floor advances, and the number of claimed rows that triggers one. A floor only saves a claim
/// from scanning deleted rows, and a few of those cost less than the four statements of an advance.
const FLOOR_EVERY: Duration = Duration::from_millis(50);
const FLOOR_AFTER: usize = 500;

/// The interval between floor advances when few rows are claimed. Even a very late commit lies above the floor.
const FLOOR_AT_LEAST_EVERY: Duration = Duration::from_secs(1);

/// One leased bucket group.
#[derive(Debug, Clone, Copy)]
struct Group {
    lease: Lease,
    /// Nothing is left at or below it, and nothing can appear there any more.
    floor: i64,
    /// Nothing can appear at or below this sequence any more, and the remaining rows there are in flight. Reset when a row is
    /// given back.
    taken: i64,
}

/// Reads committed rows of the leased groups.
#[derive(Debug)]
pub(super) struct Reader {
    pool: RelayPool,
    /// When the newest connection that the reader has used was opened.
    newest_connection: Option<Instant>,
    groups: Vec<Group>,
    pub(super) blocked: BlockedKeys,
    /// Claimed and neither settled nor given back: sequence and group.
    in_flight: HashMap<i64, i16>,
    recent: RecentKeys,
    evidence: Option<Evidence>,
    /// Every row up to this sequence is committed or will never be.
    proven: i64,
    floors_seen: Instant,
    /// The number of rows claimed since the floors were last advanced.
    claimed: usize,
    /// Whether the last claim read every available row, and no row was given back since.
    pub(super) has_read_all: bool,
    /// The last sequence for which all floors are known to be final.
    pub(super) settled_up_to: Option<i64>,
}

impl Reader {
    pub(super) fn new(pool: RelayPool) -> Self {
        let now = Instant::now();
        Self {
            pool,
            newest_connection: None,
            groups: Vec::new(),
            blocked: BlockedKeys::default(),
            in_flight: HashMap::new(),
            recent: RecentKeys::new(now),
            evidence: None,
            proven: 0,
            floors_seen: now,
            claimed: 0,
            has_read_all: false,
            settled_up_to: None,
        }
    }

    /// Applies the current leases. A group that is new, or whose epoch changed, is read from the beginning.
    pub(super) fn set_leases(&mut self, leases: &[Lease]) {
        let known = std::mem::take(&mut self.groups);
        for &lease in leases {
            let same = known.iter().find(|group| group.lease == lease);
            self.groups.push(same.copied().unwrap_or(Group { lease, floor: 0, taken: 0 }));
        }
        if leases.iter().any(|lease| known.iter().all(|group| group.lease != *lease)) {
            // Another relay may have published in the group.
            self.forget_recent();
        }
        if self.groups.iter().any(|group| group.floor == 0) {
            self.settled_up_to = None;
            self.has_read_all = false;
        }
    }

    /// Applies the set of keys with dead rows. A key that has left the set had its row retried under its old sequence, which
    /// may lie below the floor, so the floors are reset.
    pub(super) fn set_dead_keys(&mut self, keys: Vec<String>) {
        if self.blocked.set_dead(keys) {
            self.reset_floors();
        }
    }

    fn reset_floors(&mut self) {
        for group in &mut self.groups {
            group.floor = 0;
            group.taken = 0;
        }
        self.has_read_all = false;
        self.settled_up_to = None;
        self.evidence = None;
        self.proven = 0;
        self.forget_recent();
    }

    pub(super) fn forget_recent(&mut self) {
        self.recent = RecentKeys::new(Instant::now());
    }

    /// Notes which versions of their keys a round has published. A backlog is read from the outbox anyway.
    pub(super) fn remember(&mut self, rows: &[Row], outcomes: &[Publication]) {
        if rows.len() >= BATCH_MAX / 2 {
            return self.forget_recent();
        }
        let now = Instant::now();
        for (row, _) in rows.iter().zip(outcomes).filter(|(_, outcome)| matches!(outcome, Publication::Stored(_))) {
            self.recent.published(&row.key, row.key_version, now);
        }
    }

    /// Uses handed-over rows as the next round. Returns `None` if a claim is needed: there may be other rows, or one of these
    /// is not known to be the next of its key.
    pub(super) fn adopt(&mut self, handed: Vec<Committed>) -> Option<Vec<Row>> {
        let rows = self.has_read_all.then(|| self.in_order(handed)).flatten();
        self.has_read_all = rows.is_some();
        let rows = rows?;
        self.claimed += rows.len();
        self.in_flight.extend(rows.iter().map(|row| (row.seq, row.bucket_group)));
        Some(rows)
    }

    fn in_order(&self, handed: Vec<Committed>) -> Option<Vec<Row>> {
        let mut rows = Vec::<Row>::new();
        let now = Instant::now();
        for Committed { rows: committed, visible_after } in handed {
            for (event, position) in committed {
                let group = self.groups.iter().find(|group| group.lease.bucket_group == event.bucket_group);
                // Skip a row that belongs to another relay, or that a claim has already read.
                let Some(group) = group.filter(|_| !self.in_flight.contains_key(&position.seq)) else { continue };
                let is_next = self.recent.is_next(&event.key, position.key_version, visible_after)
                    || rows.iter().any(|row| row.key_version + 1 == position.key_version && row.key == event.key);
                if !is_next || self.blocked.is_held(&event.key, now) || rows.len() >= BATCH_MAX / 2 {
                    return None;
                }
                rows.push(Row::handed(event, position, group.lease.epoch));
            }
        }
        Some(rows)
    }

    pub(super) fn holds_nothing(&self) -> bool {
        self.groups.is_empty()
    }

    /// Whether the row is still covered by the lease under which it was read.
    fn covers(&self, row: &Row) -> bool {
        let lease = Lease { bucket_group: row.bucket_group, epoch: row.epoch };
        self.groups.iter().any(|group| group.lease == lease)
    }

    /// Retains the read-ahead rows that are still leased and whose key has not failed meanwhile. The others are given back.
    pub(super) fn still_publishable(&mut self, rows: Vec<Row>, now: Instant) -> Vec<Row> {
        let (keep, give_back): (Vec<Row>, Vec<Row>) =
            rows.into_iter().partition(|row| self.covers(row) && !self.blocked.is_held(&row.key, now));
        self.give_back(give_back.iter().map(|row| row.seq));
        keep
    }

    /// Removes rows from the in-flight set, so that the next claim reads them again.
    pub(super) fn give_back(&mut self, sequences: impl IntoIterator<Item = i64>) {
        for seq in sequences {
            let Some(bucket_group) = self.in_flight.remove(&seq) else { continue };
            self.has_read_all = false;
            let group = self.groups.iter_mut().find(|group| group.lease.bucket_group == bucket_group);
            group.into_iter().for_each(|group| group.taken = 0);
        }
    }

    /// Records that the rows have left the outbox.
    pub(super) fn settled(&mut self, sequences: impl IntoIterator<Item = i64>) {
        for seq in sequences {
            self.in_flight.remove(&seq);
        }
    }

    /// The groups with rows in flight.
    pub(super) fn busy_groups(&self) -> HashSet<i16> {
        self.in_flight.values().copied().collect()
    }

    /// Reads the next round: the first rows of each group that are neither in flight nor of a held key.
    ///
    /// It is always one statement, and starts at a proven position. A plain cursor would skip a row that commits late, and read
    /// a later row of its key first.
    pub(super) async fn claim(&mut self) -> sqlx::Result<Vec<Row>> {
        let mut connection = self.connection().await?;
        let held = self.blocked.held(Instant::now());
        // The statement sees every row that was proven committed before it began.
        let proven = self.proven;
        let in_flight = self.in_flight_in_claim_range();
        // Rotate the groups, so that truncating rounds starves none of them.
        let step = usize::from(self.groups.len() > 1);
        self.groups.rotate_left(step);
        let ranges: Vec<Range> = self.groups.iter().map(Group::range).collect();
        let per_group = BATCH_MAX.div_ceil(ranges.len().max(1)).max(64);
        let limit = i64::try_from(per_group).unwrap_or(i64::MAX);
        let mut rows = claim::above(&mut *connection, &ranges, &in_flight, &held, limit).await?;
        self.pool.keep(connection);
        let read = rows.len();
        cut(&mut rows);
        // Recovery redoes lost transactions in stream order, so that should match commit order.
        rows.sort_unstable_by_key(|row| row.seq);
        self.has_read_all = read < per_group && rows.len() == read;
        self.claimed += rows.len();
        self.in_flight.extend(rows.iter().map(|row| (row.seq, row.bucket_group)));
        // Advance only without held keys: their rows were skipped, and are not in flight.
        if held.is_empty() {
            for row in &rows {
                let group = self.groups.iter_mut().find(|group| group.lease.bucket_group == row.bucket_group);
                group.into_iter().for_each(|group| group.taken = group.taken.max(row.seq.min(proven)));
            }
        }
        Ok(rows)
    }

    /// Takes a connection, and resets the floors if it is new. After a failover or a crash the sequence may resume from an
    /// earlier value, below a floor, and a new connection is the only sign of a crash.
    async fn connection(&mut self) -> sqlx::Result<RelayConnection> {
        let connection = self.pool.take().await?;
        if Some(connection.opened_at()) > self.newest_connection {
            self.newest_connection = Some(connection.opened_at());
            self.reset_floors();
        }
        Ok(connection)
    }

    /// The rows in flight that the next claim would otherwise read.
    fn in_flight_in_claim_range(&self) -> Vec<i64> {
        let begins: HashMap<i16, i64> =
            self.groups.iter().map(|group| (group.lease.bucket_group, group.range().after)).collect();
        let is_behind = |seq: i64, group: &i16| begins.get(group).is_some_and(|begin| seq > *begin);
        self.in_flight.iter().filter(|(seq, group)| is_behind(**seq, group)).map(|(seq, _)| *seq).collect()
    }

    /// Advances the floors as far as is proven, when that is due.
    pub(super) async fn advance_floors(&mut self) -> sqlx::Result<()> {
        let rest = if self.claimed < FLOOR_AFTER { FLOOR_AT_LEAST_EVERY } else { FLOOR_EVERY };
        if self.floors_seen.elapsed() < rest || self.groups.is_empty() {
            return Ok(());
        }
        self.floors_seen = Instant::now();
        self.claimed = 0;
        let mut connection = self.connection().await?;
        self.advance_floors_by(&mut connection).await?;
        self.pool.keep(connection);
        Ok(())
    }

    async fn advance_floors_by(&mut self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let drawn = Drawn::now(&mut *connection).await?;
        if self.groups.iter().any(|group| group.floor > drawn.0) {
            // The sequence has gone backwards, below a floor.
            self.reset_floors();
        }
        if self.settled_up_to == Some(drawn.0) {
            return Ok(());
        }
        let evidence = match self.evidence.take() {
            Some(evidence) => evidence,
            None => drawn.evidence(&mut *connection).await?,
        };
        let open = if evidence.needs_no_wait() { HashSet::new() } else { floor::writers(&mut *connection).await? };
        match evidence.proven(&open) {
            Some(proven) => self.raise_floors(connection, proven).await?,
            None => self.evidence = Some(evidence),
        }
        Ok(())
    }

    async fn raise_floors(&mut self, connection: &mut PgConnection, proven: i64) -> sqlx::Result<()> {
        self.proven = proven;
        let groups: Vec<i16> = self.groups.iter().map(|group| group.lease.bucket_group).collect();
        let floors: Vec<i64> = self.groups.iter().map(|group| group.floor).collect();
        for (bucket_group, lowest) in floor::lowest_remaining(connection, &groups, &floors).await? {
            if let Some(group) = self.groups.iter_mut().find(|group| group.lease.bucket_group == bucket_group) {
                group.floor = floor::advanced(group.floor, proven, lowest);
            }
        }
        let all_final = self.groups.iter().all(|group| group.floor >= proven);
        self.settled_up_to = all_final.then_some(proven);
        Ok(())
    }
}

impl Group {
    fn range(&self) -> Range {
        Range { bucket_group: self.lease.bucket_group, epoch: self.lease.epoch, after: self.floor.max(self.taken) }
    }
}

/// Truncates a round to its limits. A key's rows are in order, so only its latest rows are dropped.
fn cut(rows: &mut Vec<Row>) {
    let mut bytes = 0;
    let within = rows.iter().take(BATCH_MAX).take_while(|row| {
        bytes += row.bytes();
        bytes <= ROUND_BYTES_MAX
    });
    let length = within.count().max(1);
    rows.truncate(length);
}

#[cfg(test)]
mod tests;
