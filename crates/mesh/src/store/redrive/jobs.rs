//! Works on jobs: one replica holds a job's lease, and applies it to one member after the other, at its rate.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::{End, Engine, LetterOutcome};
use crate::base::lease;
use crate::delivery::Inbox;

/// The name under which the task's health is reported.
const TASK: &str = "operations";

/// How long a dead replica delays its job.
pub(crate) const LEASE: Duration = Duration::from_secs(10);

/// How often the lease is renewed while a handler runs.
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(3);

/// The retry delay when a dead letter is busy elsewhere or the store is unavailable.
const AGAIN: Duration = Duration::from_millis(500);

/// The store of jobs.
pub(crate) trait Jobs: Send + Sync + 'static {
    type Error: std::error::Error + Send + Sync + 'static;
    /// A job whose lease this process has taken.
    type Job: Send;
    /// One dead letter of a job.
    type Member: Send + Sync;

    /// Takes the oldest job that no live replica holds.
    fn take(&self) -> impl Future<Output = Result<Option<Self::Job>, Self::Error>> + Send;

    /// The most members in a second; `None` for a job that runs no handlers.
    fn rate(job: &Self::Job) -> Option<u32>;

    /// Renews the lease. Returns false if the job was stopped, or another replica has it.
    fn renew(&self, job: &mut Self::Job) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Returns the first member without an outcome, under a fresh lease; `None` if the job has ended or is no longer ours.
    fn next(&self, job: &mut Self::Job) -> impl Future<Output = Result<Option<Self::Member>, Self::Error>> + Send;

    /// Redrives or discards a member.
    fn apply(&self, member: &Self::Member) -> impl Future<Output = Result<End, Self::Error>> + Send;

    /// Records a member's outcome, once.
    fn conclude(
        &self,
        job: &mut Self::Job,
        member: &Self::Member,
        outcome: &LetterOutcome,
        soft: &CancellationToken,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Releases the lease, so that any replica can take the job.
    fn resign(&self, job: &mut Self::Job) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

impl<I: Inbox> Engine<I> {
    /// Works on recorded jobs until `soft` is cancelled.
    pub(crate) async fn run_jobs<S: Jobs>(&self, store: &S, soft: &CancellationToken) {
        while !soft.is_cancelled() {
            let take_and_work = async {
                let Some(mut job) = store.take().await? else { return Ok(false) };
                self.work_on(store, &mut job, soft).await.map(|()| true)
            };
            if !self.run_and_record_health(TASK, take_and_work).await {
                self.wait_for_work(TASK, |pending| pending.has_operation, &self.requested, soft).await;
            }
        }
    }

    /// Runs a job until it ends, this process stops, or another replica takes it over.
    pub(crate) async fn work_on<S: Jobs>(
        &self,
        store: &S,
        job: &mut S::Job,
        soft: &CancellationToken,
    ) -> Result<(), S::Error> {
        let mut pace = S::rate(job).map(pace);
        while let Some(member) = store.next(job).await? {
            if let Some(pace) = &mut pace
                && soft.run_until_cancelled(pace.tick()).await.is_none()
            {
                return store.resign(job).await;
            }
            let concluded = match apply_under_lease(store, job, &member).await {
                Ok(End::Outcome(outcome)) => store.conclude(job, &member, &outcome, soft).await.map(|()| true),
                Ok(End::Busy | End::Unended) => Ok(false),
                Err(error) => Err(error),
            };
            // Resigning from a store that has just failed would only delay the shutdown.
            if concluded.is_err() && soft.is_cancelled() {
                return concluded.map(drop);
            }
            if self.context().background.record(TASK, concluded) != Some(true) {
                wait_to_try_again(soft).await;
            }
        }
        Ok(())
    }
}

/// A handler may outlast the lease, so the lease is renewed meanwhile. The handler runs to its end even if that fails.
async fn apply_under_lease<S: Jobs>(store: &S, job: &mut S::Job, member: &S::Member) -> Result<End, S::Error> {
    let job = Mutex::new(job);
    let renew = || async {
        let mut job = job.lock().await;
        let renewed = store.renew(&mut job).await;
        renewed.inspect_err(|error| tracing::debug!(%error, "an operation could not be renewed")).unwrap_or(true)
    };
    lease::renew_during(Box::pin(store.apply(member)), RENEW_EVERY, renew).await
}

pub(crate) async fn wait_to_try_again(soft: &CancellationToken) {
    soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
}

fn pace(per_second: u32) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / per_second.max(1));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
