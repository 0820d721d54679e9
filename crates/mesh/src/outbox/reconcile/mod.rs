//! Compares what the outbox has sent with what the stream holds, and publishes again what the stream has lost.
//!
//! An acknowledged event can be lost: a server comes back with an older copy of its store, a stream is deleted and recreated,
//! or a disk loses writes. The service still has the event and its stream sequence. Missing events go back into the outbox, and
//! the relay publishes them like any other: under their own ids, until they are acknowledged. Inboxes deduplicate, so
//! republishing too much is harmless, while republishing too little is not.

mod cause;
mod comparison;
mod missing;
mod sent;
pub(crate) mod state;
mod stretch;

use std::sync::Arc;
use std::time::Duration;

use protocol::outbox::Reconciliation;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::metrics;
use crate::base::ops::OpsEvent;
use crate::nats::Broker;
use crate::nats::stream::{Consumption, Stream, StreamError, StreamState};
use crate::postgres::errors::is_outage;
use crate::postgres::sessions::Sessions;
use crate::postgres::task_lease::{self, Task, TaskLease};
use cause::{Cause, Moment, Rollback};
use comparison::{Comparison, ComparisonError};
use state::Progress;

/// How often the lease is renewed, and the stream's state and pending requests are checked.
const TICK: Duration = Duration::from_secs(2);

/// How long a quiet service leaves out ticks. The next one still renews the lease in time.
const QUIET_PAUSE: Duration = Duration::from_secs(5);

/// The back-off after a failed comparison.
const FAILED: Backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(60) };

/// The delay before republished events are checked again. A server that remembers the id of a lost message accepts the event
/// again only after its duplicate window.
const AGAIN: Backoff = Backoff { first: Duration::from_secs(10), longest: Duration::from_secs(300) };

/// Runs comparisons on behalf of all replicas, while this replica holds the task's lease.
#[derive(Debug)]
pub(crate) struct Reconciler {
    sessions: Sessions,
    context: Arc<ServiceContext>,
    broker: Arc<Broker>,
    stream: Stream,
    soft: CancellationToken,
    settings: Settings,
    begun: Instant,
    /// The lease under which this replica compared last.
    compared_under: Option<TaskLease>,
    /// The connection's disconnect count at that time.
    disconnects: u64,
    /// The number of consecutive failed comparisons.
    failures: u32,
    /// The number of consecutive comparisons that put events back.
    repeats: u32,
    /// The last rollback that was reported as an ops event.
    reported: Option<Rollback>,
}

/// How often to compare, and how far back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// The interval between scheduled comparisons.
    pub(crate) every: Duration,
    /// The retention of sent events.
    pub(crate) kept: Duration,
}

/// Why a tick failed.
#[derive(Debug, thiserror::Error)]
enum TickError {
    #[error("the database did not answer ({0})")]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Stream(#[from] StreamError),
}

impl Reconciler {
    pub(crate) fn new(
        sessions: Sessions,
        context: Arc<ServiceContext>,
        broker: Arc<Broker>,
        soft: CancellationToken,
        settings: Settings,
    ) -> Self {
        let disconnects = broker.events().disconnects();
        let stream = Stream::new(Arc::clone(&broker), context.name, Consumption::Nobody);
        let begun = Instant::now();
        let compared_under = None;
        let reported = None;
        Self {
            sessions,
            context,
            broker,
            stream,
            soft,
            settings,
            begun,
            compared_under,
            disconnects,
            failures: 0,
            repeats: 0,
            reported,
        }
    }

    /// Checks the stream every few seconds and compares when due, until the soft token is cancelled.
    pub(crate) async fn run(mut self) {
        let soft = self.soft.clone();
        let mut is_reachable = true;
        let links = self.context.links.clone();
        while !soft.is_cancelled() {
            let connection = self.connection();
            let ticked = links.bound(self.tick()).await;
            is_reachable = !matches!(ticked, Err(TickError::Database(_)));
            // A tick that only waits out the back-off after a failed comparison does not count as a success.
            if ticked.is_err() || self.failures == 0 {
                self.context.background.record(Task::Reconcile.name(), ticked);
            }
            soft.run_until_cancelled(self.until_next_tick(connection)).await;
        }
        // Skip resigning if the database has just been unreachable: it would only delay the shutdown.
        let owner = self.context.instance;
        if is_reachable && let Err(error) = task_lease::resign(self.sessions.pool(), Task::Reconcile, owner).await {
            tracing::warn!(%error, "the reconcile lease could not be released; it will expire");
        }
    }

    /// Identifies the connection to NATS by the number of disconnects before it.
    fn connection(&self) -> Option<u64> {
        let events = self.broker.events();
        events.is_connected().then(|| events.disconnects())
    }

    /// A quiet service waits longer, unless something suggests a loss. `connection` is that of the last tick.
    async fn until_next_tick(&self, connection: Option<u64>) {
        let latest = Instant::now() + QUIET_PAUSE.min(self.settings.every);
        let is_settled = self.repeats == 0 && !self.context.background.has_failed(Task::Reconcile.name());
        loop {
            sleep(jittered(TICK, &*self.context.clock)).await;
            let is_quiet = self.context.latest_poll.shows(|pending| pending.is_quiet && !pending.has_reconcile_request);
            if !is_settled || !is_quiet || self.connection() != connection || Instant::now() >= latest {
                return;
            }
        }
    }

    /// Compares, if this replica holds the lease and a comparison is due.
    async fn tick(&mut self) -> Result<(), TickError> {
        let (state, lease, has_sent) = self
            .sessions
            .run(async |db| {
                let state = state::load(&mut *db).await?;
                let verified_ago = state.verified_seconds_ago.unwrap_or_else(|| self.begun.elapsed().as_secs_f64());
                metrics::reconciled(state.checked.unsigned_abs(), verified_ago);
                let lease = task_lease::hold(&mut *db, Task::Reconcile, self.context.instance).await?;
                let has_sent = lease.is_some() && sent::is_any(db).await?;
                Ok((state, lease, has_sent))
            })
            .await?;
        let Some(lease) = lease else {
            self.failures = 0;
            return Ok(());
        };
        let disconnects = self.broker.events().disconnects();
        if !self.broker.events().is_connected() {
            return Ok(());
        }
        if !has_sent {
            self.failures = 0;
            return self.nothing_sent(&state).await;
        }
        let stream_state = self.stream.state().await?.in_microseconds();
        if let Some(rollback) = cause::rollback(&state, stream_state) {
            self.report_rollback(rollback);
        }
        match cause::due(&state, stream_state, self.moment(lease, disconnects)) {
            Some(cause) => {
                self.disconnects = disconnects;
                let compared = self.compare(cause, &state, stream_state, lease).await;
                if compared.is_err() {
                    // The cause may not have been stored, and the stream may soon look normal again. Force another comparison.
                    self.compared_under = None;
                }
                compared?;
            }
            None if self.failures == 0 && state.last_sequence != Some(stream_state.last_sequence.cast_signed()) => {
                self.sessions.run(async |db| state::saw(db, stream_state).await).await?;
            }
            None => {}
        }
        Ok(())
    }

    /// Reports a rollback once. It stays visible until a comparison has finished, and the stream grows meanwhile.
    fn report_rollback(&mut self, rollback: Rollback) {
        let is_reported = self.reported.is_some_and(|reported| {
            (reported.created, reported.last_sequence_before) == (rollback.created, rollback.last_sequence_before)
                && reported.last_sequence <= rollback.last_sequence
        });
        self.reported = Some(rollback);
        if !is_reported {
            let event = OpsEvent::StreamRollbackSeen {
                last_sequence_before: rollback.last_sequence_before,
                last_sequence: rollback.last_sequence,
                created_anew: rollback.created_anew,
            };
            self.context.ops.emit(self.context.clock.now(), event);
        }
    }

    /// A service that has published nothing recently has nothing to lose. The result is still recorded on schedule, because
    /// operators and alerts watch its age.
    async fn nothing_sent(&self, state: &Reconciliation) -> Result<(), TickError> {
        let age = state.verified_at.map(|verified| state.now - verified);
        let is_recent = age.is_some_and(|age| !age.is_negative() && age < self.settings.every);
        if state.requested_at.is_some() || !is_recent {
            let cause = if state.requested_at.is_some() { Cause::Request } else { Cause::Schedule };
            let now = state::begin(self.sessions.pool(), cause).await?;
            state::finish(self.sessions.pool(), Progress::default(), None, now).await?;
        }
        Ok(())
    }

    fn moment(&self, lease: TaskLease, disconnects: u64) -> Moment {
        Moment {
            has_compared: self.compared_under == Some(lease),
            has_reconnected: disconnects != self.disconnects,
            pause: (self.failures > 0).then(|| FAILED.delay(self.failures)),
            again_after: (self.repeats > 0).then(|| AGAIN.delay(self.repeats)),
            every: self.settings.every,
        }
    }

    async fn compare(
        &mut self,
        cause: Cause,
        state: &Reconciliation,
        stream_state: StreamState,
        lease: TaskLease,
    ) -> Result<(), TickError> {
        let now = state::begin(self.sessions.pool(), cause).await?;
        let expired = expired_before(now, self.settings.kept, &stream_state);
        let mut comparison = Comparison {
            pool: self.sessions.pool(),
            context: &self.context,
            stream: &self.stream,
            soft: &self.soft,
            lease,
            stream_created: stream_state.created,
            expired,
            // A time in the future was written before the clock was set back.
            verified: state.verified_at.filter(|verified| *verified <= now).unwrap_or(expired),
            now,
            began: Instant::now(),
            is_throttled: cause.is_throttled(),
            progress: Progress::default(),
        };
        let ended = comparison.run(cause.is_suspicious()).await;
        let progress = comparison.progress;
        metrics::republished(progress.republished);
        if progress.republished > 0 {
            self.context.wake.events_committed();
        }
        match ended {
            Ok(()) => {
                self.compared_under = Some(lease);
                self.failures = 0;
                self.repeats = if progress.republished > 0 { self.repeats.saturating_add(1) } else { 0 };
                log(cause, progress);
                state::finish(self.sessions.pool(), progress, Some(stream_state), now).await?;
            }
            // Nothing can be recorded during an outage; the next tick starts over.
            Err(ComparisonError::Database(error)) if is_outage(&error) => {
                metrics::reconcile_failed();
                return Err(error.into());
            }
            Err(ComparisonError::Stopping) => {
                state::fail(self.sessions.pool(), progress, "the process was stopping").await?;
            }
            Err(error) => self.failed(cause, progress, &error).await?,
        }
        Ok(())
    }

    async fn failed(&mut self, cause: Cause, progress: Progress, error: &ComparisonError) -> Result<(), TickError> {
        self.failures = self.failures.saturating_add(1);
        metrics::reconcile_failed();
        self.context.background.failed(Task::Reconcile.name(), error);
        tracing::warn!(
            %error,
            cause = cause.name(),
            checked = progress.checked,
            republished = progress.republished,
            "the outbox could not be compared with the stream"
        );
        Ok(state::fail(self.sessions.pool(), progress, &error.to_string()).await?)
    }
}

/// The time before which a sent event may be missing from the stream. `kept` is the retention of `outbox_sent`.
fn expired_before(now: OffsetDateTime, kept: Duration, stream: &StreamState) -> OffsetDateTime {
    let before = |age: Duration| {
        now.checked_sub(age.try_into().unwrap_or(time::Duration::MAX)).unwrap_or(OffsetDateTime::UNIX_EPOCH)
    };
    let usual = stream.max_age.map_or(kept, |age| age.saturating_sub(stream.extension).min(kept));
    // An extension does not bring back what had expired before it.
    let oldest = stream.first_stored_at.unwrap_or(now);
    oldest.max(before(usual.saturating_add(stream.extension))).min(before(usual))
}

fn log(cause: Cause, progress: Progress) {
    let Progress { checked, lost, republished } = progress;
    let cause = cause.name();
    if lost > 0 {
        tracing::error!(cause, checked, lost, republished, "the stream has lost events; they are published again");
    } else {
        tracing::debug!(cause, checked, "the stream holds what it acknowledged");
    }
}
