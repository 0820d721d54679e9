//! Reruns one dead letter: only the failed handler, with the original bytes, through the same decoding, claim and commit as any
//! delivery.

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use control::dead::{Details, Filter, Page, Preview};
use control::explain::Delivered;
use control::operation::{Action, Overview, Progress, StartRequest};
use control::rehearsal::Rehearsal;
use sqlx::PgPool;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::claim::Letter;
use super::due::Cursor;
use super::operation::{self, Leased, Next};
use super::record::{Begun, Kept};
use super::{preview, read};
use crate::base::clock::jittered;
use crate::base::metrics;
use crate::base::ops::OpsEvent;
use crate::delivery::dead_letter::refusal::{Failed, Refusal, SPENT, is_spent, used_before};
use crate::delivery::dead_letter::signature::signature;
use crate::delivery::{
    Attempts, DeadReason, Delivery, Ended, ErasedSubscriber, Incoming, ParkReason, Registry, Turn, Verdict,
};
use crate::handler::failure::Failure;
use crate::handler::subscriber::Policy;
use crate::store::operation::OperationError;
use crate::store::postgres::SqlInbox;
use crate::store::{DeadLetterStore, Records};

/// Reruns dead letters: the members of operations, and parked ones whose predecessor is resolved.
pub(crate) struct Redriver {
    pub(super) pool: PgPool,
    pub(super) registry: Registry,
    delivery: Delivery<SqlInbox>,
    /// Notified when an operation has been recorded.
    pub(super) operations: Notify,
    /// Notified when a dead letter no longer blocks its key.
    pub(super) released: Arc<Notify>,
    /// Automatic retries whose counted execution was interrupted by an outage, not by a crash.
    unended: Mutex<HashSet<i64>>,
    /// Where the next poll of each backlog continues.
    cursors: Mutex<HashMap<String, Cursor>>,
}

/// The result of trying to run a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// It is settled.
    Settled,
    /// It stays, with its new failure or retry time.
    Failed,
    /// It was not run: an earlier dead letter must go first, or this build lacks its subscriber.
    Stays,
    /// It must be tried again. `counted` is true if this execution is already counted.
    Again { counted: bool },
}

impl Redriver {
    pub(super) fn over(pool: PgPool, registry: Registry, delivery: Delivery<SqlInbox>) -> Arc<Self> {
        Arc::new(Self {
            pool,
            registry,
            released: Arc::clone(&delivery.pacing.released),
            delivery,
            operations: Notify::new(),
            unended: Mutex::default(),
            cursors: Mutex::default(),
        })
    }

    /// The subscribers of this build.
    pub(crate) fn subscribers(&self) -> HashSet<&'static str> {
        self.registry.iter().map(|subscriber| subscriber.name()).collect()
    }

    /// Wakes both tasks to look for work.
    pub(crate) fn wake(&self) {
        self.operations.notify_one();
        self.released.notify_one();
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.registry.iter().map(|subscriber| subscriber.name().to_owned()).collect()
    }

    pub(super) fn unended(&self) -> MutexGuard<'_, HashSet<i64>> {
        // The set is consistent between any two statements, so a poisoned lock is safe to use.
        self.unended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn cursors(&self) -> MutexGuard<'_, HashMap<String, Cursor>> {
        self.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An upper bound on the retry delay of every subscriber of this build, in seconds.
    pub(super) fn longest_wait(&self) -> f64 {
        let waits = self.registry.iter().map(|subscriber| subscriber.policy().backoff.longest);
        // Twice, so that a clock that was corrected by a little changes nothing.
        2.0 * waits.max().unwrap_or_default().as_secs_f64()
    }

    pub(super) fn delivery(&self) -> &Delivery<SqlInbox> {
        &self.delivery
    }

    /// Acquires the permit to run a dead letter of this subscriber; `None` while it has to wait.
    pub(super) fn turn(&self, subscriber: &str, past: Attempts) -> Option<Turn> {
        let policy = self.registry.named(subscriber)?.policy();
        self.delivery.suspects.turn(past, policy.attempts_max)
    }

    /// Runs a dead letter, if it can be run now.
    pub(super) async fn run_letter(&self, letter: Letter, counted: bool) -> sqlx::Result<End> {
        let kept = match letter.begin(&self.pool, &self.names(), counted).await? {
            Begun::Kept(kept) => *kept,
            Begun::Gone => {
                letter.conclude(&self.pool, "settled", None).await?;
                return Ok(End::Settled);
            }
            Begun::Waits(event) => return self.waits(letter, &event.to_string()).await,
            Begun::NoSubscriber(name) => {
                let detail = format!("{} has no subscriber `{name}`", self.delivery.context.build);
                letter.conclude(&self.pool, "refused", Some(&detail)).await?;
                return Ok(End::Stays);
            }
            Begun::Elsewhere => return Ok(End::Again { counted }),
        };
        self.run_kept(letter, &kept).await
    }

    /// Runs a dead letter that has been loaded.
    pub(super) async fn run_kept(&self, letter: Letter, kept: &Kept) -> sqlx::Result<End> {
        let Some(subscriber) = self.registry.named(&kept.subscriber) else { return Ok(End::Stays) };
        let (name, policy) = (subscriber.name(), subscriber.policy());
        let refusal = match kept.incoming() {
            // Automatic retries are unattended, so a dead letter must not be allowed to crash one process after another.
            Ok(_) if is_spent(&kept.reason, kept.attempts.unsigned_abs(), policy) => {
                Refusal::Failed(anyhow!(SPENT).into())
            }
            Ok(incoming) => return self.execute(letter, kept, subscriber, &incoming).await,
            Err(error) => Refusal::Parked(ParkReason::Undecodable("malformed_headers"), error.to_string()),
        };
        self.failed(letter, kept, (name, policy), refusal).await
    }

    async fn execute(
        &self,
        letter: Letter,
        kept: &Kept,
        subscriber: &Arc<dyn ErasedSubscriber>,
        incoming: &Arc<Incoming>,
    ) -> sqlx::Result<End> {
        let attempt = kept.attempts.unsigned_abs();
        match self.delivery.redeliver(subscriber, incoming, attempt, letter).await {
            Ended::Settled(Verdict::Duplicate) => {
                letter.remove_settled(&self.pool, incoming.id()).await?;
                letter.conclude(&self.pool, "settled", None).await?;
                Ok(End::Settled)
            }
            Ended::Settled(verdict) => {
                report(letter, kept, subscriber.name(), &verdict);
                let operation = letter.item.map(|item| item.operation_id);
                // A delivery that was only postponed was never reported as a dead letter.
                if operation.is_some() || attempt > 1 || kept.reason != "retrying" {
                    self.emit(OpsEvent::redriven(subscriber.name(), kept.event_id, operation));
                }
                // An automatic retry continues with its key's next dead letter, so it needs no wake-up.
                if operation.is_some() {
                    self.released.notify_one();
                }
                Ok(End::Settled)
            }
            Ended::Behind(event) | Ended::Queued(event) => self.waits(letter, &event.to_string()).await,
            Ended::Elsewhere => Ok(End::Again { counted: true }),
            Ended::Outage(why) => Ok(outage(letter, &why)),
            Ended::Failed(Failure::Outage(error)) => Ok(outage(letter, &format_args!("{error:#}"))),
            Ended::Undecodable(error) => {
                let reason =
                    if error.is_newer() { ParkReason::NewerVersion } else { ParkReason::Undecodable(error.reason()) };
                let refusal = Refusal::Parked(reason, crate::base::errors::describe(&error));
                self.failed(letter, kept, (subscriber.name(), subscriber.policy()), refusal).await
            }
            Ended::Failed(failure) => {
                if let Some(postponed) = failure.postponed() {
                    letter.postpone(&self.pool, postponed, used_before(attempt, subscriber.policy())).await?;
                    return Ok(if postponed.delay.is_zero() { End::Stays } else { End::Failed });
                }
                // A timed-out handler still locks the dead letter, and may yet settle it. Wait for it: until then the failure
                // cannot be recorded, and the dead letter would be rerun repeatedly without being counted.
                if !self.delivery.until_ended(incoming, subscriber.name()).await {
                    return Ok(End::Again { counted: true });
                }
                self.failed(letter, kept, (subscriber.name(), subscriber.policy()), Refusal::Failed(failure)).await
            }
        }
    }

    async fn waits(&self, letter: Letter, event: &str) -> sqlx::Result<End> {
        let detail = format!("{event} of the same key is still dead-lettered");
        letter.conclude(&self.pool, "waits", Some(&detail)).await?;
        Ok(End::Stays)
    }

    async fn failed(
        &self,
        letter: Letter,
        kept: &Kept,
        (name, policy): (&'static str, Policy),
        refusal: Refusal,
    ) -> sqlx::Result<End> {
        let mut failed = refusal.to_failed(name, &kept.reason, kept.attempts.unsigned_abs(), policy);
        failed.retry_after = failed.retry_after.map(|after| jittered(after, &*self.delivery.context.clock));
        tracing::warn!(
            letter = letter.id,
            subscriber = name,
            event = %kept.event_id,
            attempt = kept.attempts,
            reason = failed.reason,
            error = failed.detail,
            "a dead letter failed again"
        );
        if !letter.fail(&self.pool, kept.attempts, &failed, self.delivery.context.build).await? {
            return Ok(End::Again { counted: true });
        }
        metrics::redrive_failed(name);
        let operation = letter.item.map(|item| item.operation_id);
        self.emit(OpsEvent::redrive_failed(name, kept.event_id, operation, &failed.detail));
        Ok(End::Failed)
    }

    fn emit(&self, event: OpsEvent) {
        let context = &self.delivery.context;
        context.ops.emit(context.clock.now(), event);
    }

    /// Records that the process running the dead letter died mid-run. Nothing is lost, since its transaction was rolled back.
    pub(super) async fn record_interruption(&self, letter: Letter) -> sqlx::Result<End> {
        let error = "the process ended in the middle of it".to_owned();
        let signature = signature("-", &error);
        let reason = DeadReason::AttemptsExhausted.code();
        let failed = Failed { state: "dead", reason, detail: error, retry_after: None, signature };
        if letter.fail(&self.pool, 0, &failed, self.delivery.context.build).await? {
            return Ok(End::Failed);
        }
        match letter.begin(&self.pool, &self.names(), true).await? {
            Begun::Gone => {
                letter.conclude(&self.pool, "settled", None).await?;
                Ok(End::Settled)
            }
            _ => Ok(End::Again { counted: true }),
        }
    }
}

/// Handles an outage: the dead letter is tried again, under the attempt that is already counted.
fn outage(letter: Letter, why: &dyn std::fmt::Display) -> End {
    tracing::warn!(%why, letter = letter.id, "a dependency of the redrive is unavailable");
    End::Again { counted: true }
}

fn report(letter: Letter, kept: &Kept, subscriber: &'static str, verdict: &Verdict) {
    metrics::redriven(subscriber);
    if let Verdict::Compensated(action) = verdict {
        metrics::compensated(action);
    }
    tracing::info!(
        letter = letter.id,
        operation = letter.item.map(|item| item.operation_id.to_string()).unwrap_or_default(),
        verdict = verdict.label(),
        detail = verdict.detail(),
        subscriber,
        event = %kept.event_id,
        key = kept.key,
        attempt = kept.attempts,
        "redriven"
    );
}

impl DeadLetterStore for Redriver {
    type Inbox = SqlInbox;
    type Error = sqlx::Error;

    fn new(registry: Registry, delivery: Delivery<SqlInbox>) -> Arc<Self> {
        Self::over(delivery.inbox.pool.clone(), registry, delivery)
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }

    fn records(&self) -> &SqlInbox {
        &self.delivery.inbox
    }

    async fn rehearse(&self, filter: &Filter) -> Result<Rehearsal, OperationError> {
        Ok(self.delivery.inbox.rehearse(&self.registry, filter).await?)
    }

    async fn run_operations(self: Arc<Self>, soft: CancellationToken) {
        self.follow_operations(soft).await;
    }

    async fn run_releases(self: Arc<Self>, soft: CancellationToken) {
        self.follow_releases(soft).await;
    }

    async fn deliveries(&self, events: &[Uuid]) -> anyhow::Result<Vec<Delivered>> {
        self.delivery().inbox.explain(events, &self.subscribers()).await
    }

    async fn list(&self, filter: &Filter, cursor: Option<i64>, limit: u16) -> sqlx::Result<Page> {
        read::list(&self.pool, filter, cursor, limit).await
    }

    async fn show(&self, id: i64) -> sqlx::Result<Option<Details>> {
        read::show(&self.pool, id).await
    }

    async fn preview(&self, action: Action, filter: &Filter) -> sqlx::Result<Preview> {
        preview::preview(&self.pool, action, filter, &self.subscribers()).await
    }

    async fn redrive(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, _) = operation::submit(&self.pool, request, Action::Redrive).await?;
        self.wake();
        Ok(progress)
    }

    async fn discard(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, is_new) = operation::submit(&self.pool, request, Action::Discard).await?;
        if is_new {
            metrics::discarded(progress.total.unsigned_abs());
        }
        // The deliveries that were parked behind them can run now.
        self.wake();
        Ok(progress)
    }

    async fn operations(&self) -> sqlx::Result<Vec<Overview>> {
        operation::latest(&self.pool).await
    }

    async fn progress(&self, operation_id: Uuid) -> Result<Progress, OperationError> {
        operation::progress(&self.pool, operation_id).await
    }

    async fn stop(&self, operation_id: Uuid, who: &str) -> Result<Progress, OperationError> {
        if operation::stop(&self.pool, operation_id, who).await? {
            tracing::info!(operation = %operation_id, who, "an operation was stopped");
        }
        self.progress(operation_id).await
    }
}

/// The polling interval for new work. Polling is needed because other replicas accept requests too.
pub(super) const POLL: Duration = Duration::from_secs(1);

/// The retry delay when a dead letter is busy elsewhere or the database is unavailable.
const AGAIN: Duration = Duration::from_millis(500);

impl Redriver {
    /// Works on operations until `soft`.
    pub(crate) async fn follow_operations(self: Arc<Self>, soft: CancellationToken) {
        // The dead letter whose counted execution was interrupted by an outage, not by a crash.
        let mut counted = None;
        while !soft.is_cancelled() {
            if !self.tried("operations", self.work_on_one(&soft, &mut counted)).await {
                self.rest(&self.operations, &soft).await;
            }
        }
    }

    /// Runs `work` and records its health. An error yields the default value, so the caller pauses before it polls again.
    pub(super) async fn tried<T: Default>(&self, task: &'static str, work: impl Future<Output = sqlx::Result<T>>) -> T {
        let context = &self.delivery().context;
        context.background.record(task, context.links.bound(work).await).unwrap_or_default()
    }

    pub(super) async fn rest(&self, woken: &Notify, soft: &CancellationToken) {
        tokio::select! {
            () = tokio::time::sleep(jittered(POLL, &*self.delivery().context.clock)) => {}
            () = woken.notified() => {}
            () = soft.cancelled() => {}
        }
    }

    /// Takes an operation and runs it until it ends, this process stops, or another replica takes it over. Returns whether
    /// there was one.
    async fn work_on_one(&self, soft: &CancellationToken, counted: &mut Option<(i64, bool)>) -> sqlx::Result<bool> {
        let owner = self.delivery().context.instance;
        let Some(leased) = Leased::take(&self.pool, owner).await? else { return Ok(false) };
        let mut pace = pace(leased.rate_per_second);
        while leased.renew(&self.pool, owner).await? {
            let Some(next) = leased.next(&self.pool).await? else {
                leased.finish(&self.pool).await?;
                break;
            };
            if soft.run_until_cancelled(pace.tick()).await.is_none() {
                leased.resign(&self.pool, owner).await?;
                break;
            }
            *counted = self.work_on(next, *counted).await;
            if counted.is_some() {
                soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
            }
        }
        Ok(true)
    }

    /// Runs one member. If it must be tried again, returns its dead letter's id and whether the attempt is already counted.
    async fn work_on(&self, next: Next, counted: Option<(i64, bool)>) -> Option<(i64, bool)> {
        let letter = Letter { id: next.letter, item: Some(next.item) };
        let is_ours = counted.filter(|(id, _)| *id == next.letter);
        let ended = match is_ours {
            None if next.is_begun => self.record_interruption(letter).await,
            _ => self.run_letter(letter, is_ours.is_some_and(|(_, counted)| counted)).await,
        };
        match self.delivery().context.background.record("operations", ended) {
            Some(End::Settled | End::Failed | End::Stays) => None,
            Some(End::Again { counted }) => Some((next.letter, counted)),
            None => Some((next.letter, is_ours.is_some_and(|(_, counted)| counted))),
        }
    }
}

fn pace(per_second: u32) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / per_second.max(1));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
