//! One comparison: which facts that were sent does the stream not hold any more, and back they go.
//!
//! A stream loses its newest messages, as a rule: a server comes back with an older copy of its store. So the newest facts
//! are looked at first, from now back to the last comparison, and further back for as long as anything is missing. What
//! is missing goes back oldest first, so that each key keeps its order.

use std::collections::HashMap;
use std::time::Duration;

use sqlx::PgPool;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::missing::lost_of;
use super::sent::{self, PutBack, Sent, Stretch};
use super::state::{self, Progress};
use super::stored::{self, Look, LookError};
use super::stretch::{self, next_length};
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::base::ops::OpsEvent;
use crate::nats::Broker;
use crate::postgres::task_lease::{self, Task, TaskLease};

/// Facts that a calm comparison looks at in a second while none is missing: it competes for broker and database with the work
/// of the service. Once something is missing there is nothing more urgent. At full speed the looks of a service that starts
/// with a backlog halved the speed at which it worked that off (`bench p5`).
const CALM_ROWS_PER_SECOND: u32 = 1_000;

/// Facts that are looked at without a rest: what was sent within a second may be tens of thousands.
const PAGE_ROWS: usize = 250;

/// How long a comparison rests before it renews its lease.
const REST: Duration = Duration::from_secs(1);

/// Facts that are put back by one statement. Each is told, and of more than 256 events that wait some would be dropped.
const PUT_BACK_ROWS: usize = 200;

/// Facts that are collected before they are put in order and put back.
const LOST_ROWS: usize = 50_000;

/// How far a comparison reaches back behind the last one: `sent_at` is taken before the commit, and a commit may wait.
const OVERLAP: Duration = Duration::from_secs(120);

/// How far the clock of the database may be from that of the broker, by which messages expire. Further off, facts that have
/// expired would come back, which is harmless.
const CLOCKS: Duration = Duration::from_secs(300);

/// Facts that a comparison without suspicion looks at; of more it takes a sample.
const SAMPLE_ROWS: i64 = 10_000;

/// Why a comparison ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum ComparisonError {
    #[error("the database did not answer ({0})")]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Look(#[from] LookError),
    #[error("another replica has taken over")]
    LeaseLost,
    #[error("the process is stopping")]
    Stopping,
}

/// A comparison that is running.
pub(super) struct Comparison<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) context: &'a ServiceContext,
    pub(super) broker: &'a Broker,
    pub(super) soft: &'a CancellationToken,
    pub(super) lease: TaskLease,
    pub(super) look: Look,
    /// What was sent before it has expired, in the stream or here.
    pub(super) expired: OffsetDateTime,
    /// How far back the last comparison accounts for everything.
    pub(super) verified: OffsetDateTime,
    /// Where this one begins to look back.
    pub(super) now: OffsetDateTime,
    /// When that was.
    pub(super) began: Instant,
    /// Whether it has time for as long as nothing is missing.
    pub(super) is_calm: bool,
    pub(super) progress: Progress,
}

/// What became of one stretch.
#[derive(Debug, Default)]
struct Findings {
    /// Facts that were looked at.
    checked: usize,
    /// Some of them were sent before the last comparison.
    reaches_verified: bool,
    lost: Vec<Sent>,
}

impl Comparison<'_> {
    /// Compares, and puts back what is lost. `is_suspicious` looks at every fact, else at a sample of many.
    pub(super) async fn run(&mut self, is_suspicious: bool) -> Result<(), ComparisonError> {
        let recent = Stretch { from: self.verified.max(self.expired), until: self.now };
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

    /// Looks back from now. `None` when nothing is lost, else an instant before which nothing is.
    async fn oldest_lost(&mut self, sampled: i64) -> Result<Option<OffsetDateTime>, ComparisonError> {
        self.progress = Progress { republished: self.progress.republished, ..Progress::default() };
        let overlap = self.verified - OVERLAP;
        let mut is_any_lost = false;
        let mut length = stretch::SHORTEST;
        let (mut until, expired) = (self.now, self.expired);
        while until > expired {
            let before = |length: Duration| Stretch { from: (until - length).max(expired), until };
            length = stretch::fitting(self.pool, length, sampled, before).await?;
            let stretch = before(length);
            let found = self.look_through(stretch, sampled).await?;
            self.progress.lost += found.lost.len() as u64;
            self.report().await?;
            is_any_lost |= !found.lost.is_empty();
            until = stretch.from;
            // Older messages are there, since this stretch is: a stream loses an end of itself.
            if until <= overlap && found.reaches_verified && found.lost.is_empty() {
                break;
            }
            length = next_length(length, found.checked);
        }
        Ok(is_any_lost.then_some(until))
    }

    /// Looks through everything from an instant on, and puts back what is lost.
    async fn put_back_from(&mut self, begin: OffsetDateTime) -> Result<(), ComparisonError> {
        self.progress = Progress { republished: self.progress.republished, ..Progress::default() };
        let mut lost = Vec::new();
        let mut length = stretch::SHORTEST;
        let (mut from, now) = (begin, self.now);
        while from < now {
            let after = |length: Duration| Stretch { from, until: (from + length).min(now) };
            length = stretch::fitting(self.pool, length, 1, after).await?;
            let stretch = after(length);
            let found = self.look_through(stretch, 1).await?;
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

    /// Puts facts back, each key's in its order.
    async fn put_back(&mut self, mut lost: Vec<Sent>) -> Result<(), ComparisonError> {
        lost.sort_unstable_by_key(|sent| (sent.key_version, sent.sent_at));
        for page in lost.chunks(PUT_BACK_ROWS) {
            self.go_on().await?;
            failpoints::hit("reconcile.before_republish");
            let moved = sent::put_back(self.pool, self.lease, self.look.created, page).await?;
            self.progress.republished += moved.len() as u64;
            self.tell(page, moved);
            self.report().await?;
        }
        Ok(())
    }

    /// Tells outsiders which facts had been lost; `page` knows where they were.
    fn tell(&self, page: &[Sent], moved: Vec<PutBack>) {
        let places: HashMap<_, _> = page.iter().map(|sent| (sent.event_id, sent.stream_sequence)).collect();
        for PutBack { event_id, event_type, key } in moved {
            let lost_sequence = places.get(&event_id).map_or(0, |place| place.unsigned_abs());
            let event = OpsEvent::Republished { event_id, event_type, key, lost_sequence };
            self.context.ops.emit(self.context.clock.now(), event);
        }
    }

    /// Asks the stream for the facts of a stretch.
    async fn look_through(&mut self, stretch: Stretch, sampled: i64) -> Result<Findings, ComparisonError> {
        self.go_on().await?;
        let facts = sent::within(self.pool, stretch, sampled).await?;
        if facts.is_empty() {
            return Ok(Findings::default());
        }
        // Looked at after the facts were read: all of them were stored by then.
        let look = stored::look(self.broker).await?;
        let expired = self.expired + CLOCKS + self.began.elapsed();
        let checked = facts.len();
        let reaches_verified = facts.iter().any(|fact| fact.sent_at < self.verified);
        let mut lost = Vec::new();
        for page in facts.chunks(PAGE_ROWS) {
            lost.extend(lost_of(self.broker.connection(), look, expired, page.to_vec()).await?);
            self.is_calm &= lost.is_empty();
            if self.is_calm {
                self.rest_after(page.len()).await?;
            }
        }
        self.progress.checked += checked as u64;
        Ok(Findings { checked, reaches_verified, lost })
    }

    /// Waits as long as so many facts should have taken.
    async fn rest_after(&self, facts: usize) -> Result<(), ComparisonError> {
        let until = Instant::now() + calm_time(facts);
        while Instant::now() < until {
            tokio::select! {
                () = sleep_until(until.min(Instant::now() + REST)) => {}
                () = self.soft.cancelled() => {}
            }
            self.go_on().await?;
        }
        Ok(())
    }

    /// Whether this replica still is the one to do it.
    async fn go_on(&self) -> Result<(), ComparisonError> {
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

/// Of so many facts in a row one is looked at.
fn one_of(facts: i64) -> i64 {
    ((facts + SAMPLE_ROWS - 1) / SAMPLE_ROWS).max(1)
}

/// The least time for so many facts while none is missing.
fn calm_time(facts: usize) -> Duration {
    Duration::from_secs(1).saturating_mul(u32::try_from(facts).unwrap_or(u32::MAX)) / CALM_ROWS_PER_SECOND
}

#[cfg(test)]
mod tests;
