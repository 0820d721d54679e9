//! Runs one comparison: finds sent events that the stream no longer holds, and returns them to the outbox.
//!
//! A stream usually loses its newest messages, when a server comes back with an older copy of its store. So events are checked
//! newest first, back to the last comparison, and further for as long as any are missing. Missing events are returned oldest
//! first, so that each key keeps its order.

use std::collections::HashMap;
use std::time::Duration;

use sqlx::PgPool;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::missing::lost_of;
use super::sent::{self, PutBack, Sent, TimeRange};
use super::state::{self, Progress};
use super::stretch::{self, next_length};
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::base::ops::OpsEvent;
use crate::nats::stream::{Stream, StreamError};
use crate::postgres::task_lease::{self, Task, TaskLease};

/// The rate of a throttled comparison while no event is missing. It competes with the service for the broker and the database:
/// unthrottled, it would slow down a starting service that has a backlog to process. Once an event is missing,
/// the limit no longer applies.
const THROTTLED_ROWS_PER_SECOND: u32 = 1_000;

/// The number of events checked between pauses. One second of sent events may be tens of thousands.
const PAGE_ROWS: usize = 250;

/// The longest that a comparison sleeps before it renews its lease.
const REST: Duration = Duration::from_secs(1);

/// The number of events put back per statement. Each emits an ops event, and ops events are dropped when more than 256 are
/// queued.
const PUT_BACK_ROWS: usize = 200;

/// The number of lost events collected before they are sorted and put back.
const LOST_ROWS: usize = 50_000;

/// How far a comparison overlaps the previous one: `sent_at` is taken before the commit, and a commit may be delayed.
const OVERLAP: Duration = Duration::from_secs(120);

/// The tolerated skew between the database's clock and the broker's, by which messages expire. With more skew, expired events
/// are republished, which is harmless.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// The number of events that a scheduled comparison checks; a larger set is sampled.
const SAMPLE_ROWS: i64 = 10_000;

/// Why a comparison ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum ComparisonError {
    #[error("the database did not answer ({0})")]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("another replica has taken over")]
    LeaseLost,
    #[error("the process is stopping")]
    Stopping,
}

/// A comparison that is running.
pub(super) struct Comparison<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) context: &'a ServiceContext,
    pub(super) stream: &'a Stream,
    pub(super) soft: &'a CancellationToken,
    pub(super) lease: TaskLease,
    pub(super) stream_created: OffsetDateTime,
    /// Events sent before this time have expired, in the stream or in `outbox_sent`.
    pub(super) expired: OffsetDateTime,
    /// The last comparison accounted for everything sent before this time.
    pub(super) verified: OffsetDateTime,
    /// The database time from which this comparison scans backwards.
    pub(super) now: OffsetDateTime,
    /// The monotonic time at `now`.
    pub(super) began: Instant,
    /// Whether the comparison is throttled until it finds a loss.
    pub(super) is_throttled: bool,
    pub(super) progress: Progress,
}

/// The result of checking one time range.
#[derive(Debug, Default)]
struct Findings {
    /// The number of events checked.
    checked: usize,
    /// Some of them were sent before the last comparison.
    reaches_verified: bool,
    lost: Vec<Sent>,
}

impl Comparison<'_> {
    /// Compares, and puts lost events back. With `is_suspicious` every event is checked; otherwise large sets are sampled.
    pub(super) async fn run(&mut self, is_suspicious: bool) -> Result<(), ComparisonError> {
        let recent = TimeRange { from: self.verified.max(self.expired), until: self.now };
        let sampled = if is_suspicious { 1 } else { one_of(sent::count(self.pool, recent).await?) };
        let mut begin = self.oldest_lost(sampled).await?;
        if sampled > 1 && begin.is_some() {
            begin = self.oldest_lost(1).await?;
        }
        match begin {
            Some(begin) => self.put_back_from(begin).await,
            None => Ok(()),
        }
    }

    /// Scans backwards from now. Returns `None` if nothing is lost, or else a time before which nothing is lost.
    async fn oldest_lost(&mut self, sampled: i64) -> Result<Option<OffsetDateTime>, ComparisonError> {
        self.progress = Progress { republished: self.progress.republished, ..Progress::default() };
        let overlap = self.verified - OVERLAP;
        let mut is_any_lost = false;
        let mut length = stretch::SHORTEST;
        let mut until = self.now;
        let expired = self.expired;
        while until > expired {
            let before = |length: Duration| TimeRange { from: (until - length).max(expired), until };
            length = stretch::fitting(self.pool, length, sampled, before).await?;
            let stretch = before(length);
            let found = self.check_range(stretch, sampled).await?;
            self.progress.lost += found.lost.len() as u64;
            self.report().await?;
            is_any_lost |= !found.lost.is_empty();
            until = stretch.from;
            // A stream loses only one of its ends, so if this range is intact, older messages are too.
            if until <= overlap && found.reaches_verified && found.lost.is_empty() {
                break;
            }
            length = next_length(length, found.checked);
        }
        Ok(is_any_lost.then_some(until))
    }

    /// Checks every event sent since `begin`, and puts the lost ones back.
    async fn put_back_from(&mut self, begin: OffsetDateTime) -> Result<(), ComparisonError> {
        self.progress = Progress { republished: self.progress.republished, ..Progress::default() };
        let mut lost = Vec::new();
        let mut length = stretch::SHORTEST;
        let mut from = begin;
        let now = self.now;
        while from < now {
            let after = |length: Duration| TimeRange { from, until: (from + length).min(now) };
            length = stretch::fitting(self.pool, length, 1, after).await?;
            let stretch = after(length);
            let found = self.check_range(stretch, 1).await?;
            self.progress.lost += found.lost.len() as u64;
            self.report().await?;
            lost.extend(found.lost);
            if lost.len() >= LOST_ROWS {
                self.put_back(std::mem::take(&mut lost)).await?;
            }
            from = stretch.until;
            length = next_length(length, found.checked);
        }
        self.put_back(lost).await
    }

    /// Puts events back into the outbox, preserving each key's order.
    async fn put_back(&mut self, mut lost: Vec<Sent>) -> Result<(), ComparisonError> {
        lost.sort_unstable_by_key(|sent| (sent.key_version, sent.sent_at));
        for page in lost.chunks(PUT_BACK_ROWS) {
            self.renew_lease().await?;
            failpoints::hit("reconcile.before_republish");
            let moved = sent::put_back(self.pool, self.lease, self.stream_created, page).await?;
            self.progress.republished += moved.len() as u64;
            self.emit_republished(page, moved);
            self.report().await?;
        }
        Ok(())
    }

    /// Emits an ops event for each republished event; `page` has their former stream sequences.
    fn emit_republished(&self, page: &[Sent], moved: Vec<PutBack>) {
        let lost_sequences: HashMap<_, _> = page.iter().map(|sent| (sent.event_id, sent.stream_sequence)).collect();
        for PutBack { event_id, event_type, key } in moved {
            let lost_sequence = lost_sequences.get(&event_id).map_or(0, |place| place.unsigned_abs());
            let event = OpsEvent::Republished { event_id, event_type, key, lost_sequence };
            self.context.ops.emit(self.context.clock.now(), event);
        }
    }

    /// Checks the events of one time range against the stream.
    async fn check_range(&mut self, stretch: TimeRange, sampled: i64) -> Result<Findings, ComparisonError> {
        self.renew_lease().await?;
        let events = sent::within(self.pool, stretch, sampled).await?;
        if events.is_empty() {
            return Ok(Findings::default());
        }
        // Read the stream's state after the rows, so that it covers all of them.
        let stream_state = self.stream.state().await?.in_microseconds();
        let expired = self.expired + CLOCK_SKEW_MAX + self.began.elapsed();
        let checked = events.len();
        let reaches_verified = events.iter().any(|event| event.sent_at < self.verified);
        let mut lost = Vec::new();
        for page in events.chunks(PAGE_ROWS) {
            lost.extend(lost_of(self.stream, stream_state, expired, page.to_vec()).await?);
            self.is_throttled &= lost.is_empty();
            if self.is_throttled {
                self.rest_after(page.len()).await?;
            }
        }
        self.progress.checked += checked as u64;
        Ok(Findings { checked, reaches_verified, lost })
    }

    /// Sleeps for the time that the throttle allots to this many events.
    async fn rest_after(&self, events: usize) -> Result<(), ComparisonError> {
        let until = Instant::now() + throttle_time(events);
        while Instant::now() < until {
            tokio::select! {
                () = sleep_until(until.min(Instant::now() + REST)) => {}
                () = self.soft.cancelled() => {}
            }
            self.renew_lease().await?;
        }
        Ok(())
    }

    /// Renews the lease. Fails if it is lost or the process is stopping.
    async fn renew_lease(&self) -> Result<(), ComparisonError> {
        if self.soft.is_cancelled() {
            return Err(ComparisonError::Stopping);
        }
        match task_lease::hold(self.pool, Task::Reconcile, self.lease.owner).await? {
            Some(lease) if lease == self.lease => Ok(()),
            _ => Err(ComparisonError::LeaseLost),
        }
    }

    async fn report(&self) -> Result<(), ComparisonError> {
        Ok(state::progress(self.pool, self.progress).await?)
    }
}

/// The sampling interval: one in this many events is checked.
fn one_of(events: i64) -> i64 {
    ((events + SAMPLE_ROWS - 1) / SAMPLE_ROWS).max(1)
}

/// The minimum time that a throttled comparison spends on this many events.
fn throttle_time(events: usize) -> Duration {
    Duration::from_secs(1).saturating_mul(u32::try_from(events).unwrap_or(u32::MAX)) / THROTTLED_ROWS_PER_SECOND
}

#[cfg(test)]
mod tests;
