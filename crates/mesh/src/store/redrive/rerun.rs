//! Reruns one dead letter: only the failed handler, with the original bytes, through the same decoding, claim and settlement as
//! any delivery.

use std::sync::Arc;

use anyhow::anyhow;
use uuid::Uuid;

use super::{End, Engine, LetterOutcome};
use crate::base::clock::jittered;
use crate::base::errors::describe;
use crate::base::metrics;
use crate::base::ops::OpsEvent;
use crate::base::redaction::MASKED;
use crate::delivery::dead_letter::refusal::{Failed, Refusal, SPENT, is_spent, used_before};
use crate::delivery::dead_letter::signature::signature;
use crate::delivery::{DeadReason, ErasedSubscriber, ExecutionEnd, Inbox, Incoming, ParkReason, Verdict, reporting};
use crate::handler::failure::{Failure, Postponed, text_of};

/// One counted execution of a dead letter.
pub(crate) struct Rerun<'a, I: Inbox> {
    /// The id that operators use.
    pub(crate) id: i64,
    pub(crate) letter: I::Letter,
    pub(crate) subscriber: &'a Arc<dyn ErasedSubscriber<I::Context>>,
    pub(crate) event_id: Uuid,
    /// The id under which it is claimed. It differs if this build can decode what the previous one could not.
    pub(crate) read_as: Uuid,
    pub(crate) key: &'a str,
    pub(crate) reason: &'a str,
    /// The attempt number, which includes this execution.
    pub(crate) attempt: u32,
    /// `None` for an automatic retry.
    pub(crate) job: Option<Uuid>,
}

/// An inbox that records how reruns end.
pub(crate) trait Reruns: Inbox {
    type Error: Send;

    /// Whether the effect has happened already, and only its record is missing.
    fn has_unrecorded_effect(&self, run: &Rerun<'_, Self>) -> bool;

    /// Whether a failure is not final, because a handler that has timed out may settle the delivery or has done so.
    /// `handler_ends` waits for that handler, and returns false if the process stops first.
    fn may_still_settle(
        &self,
        run: &Rerun<'_, Self>,
        handler_ends: impl Future<Output = bool> + Send,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Removes the dead letter of a settled delivery, unless the settlement did.
    fn remove(&self, run: &Rerun<'_, Self>, verdict: &Verdict) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Leaves the dead letter so that its next execution has the same attempt number.
    fn record_outage(&self, run: &Rerun<'_, Self>) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Parks the dead letter for an automatic retry, with `attempts` used.
    fn postpone(
        &self,
        run: &Rerun<'_, Self>,
        postponed: &Postponed,
        attempts: u32,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Records a failure. Returns false if that is not possible yet.
    fn fail(&self, run: &Rerun<'_, Self>, failed: &Failed) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// The failure of a dead letter whose process died while it ran for a job.
pub(crate) fn interruption() -> Failed {
    let detail = "the process ended in the middle of it".to_owned();
    let signature = signature("-", &detail);
    let reason = DeadReason::AttemptsExhausted.code();
    Failed { state: "dead", reason, detail, stack: None, retry_after: None, signature }
}

impl<I: Reruns> Engine<I> {
    /// Runs the handler, and records how that ended.
    pub(crate) async fn rerun(&self, run: &Rerun<'_, I>, incoming: &Arc<Incoming>) -> Result<End, I::Error> {
        let inbox = &self.delivery.inbox;
        let policy = run.subscriber.policy();
        // Automatic retries are unattended, so a dead letter must not be allowed to crash one process after another.
        if is_spent(run.reason, run.attempt, policy) && !inbox.has_unrecorded_effect(run) {
            return self.refuse(run, Refusal::Failed(anyhow!(SPENT).into())).await;
        }
        match self.delivery.redeliver(run.subscriber, incoming, run.attempt, run.letter).await {
            // The claim has removed the dead letter, and the store has made a new one.
            ExecutionEnd::Settled(Verdict::Dead(reason)) => {
                let detail = reason.code().to_owned();
                Ok(LetterOutcome::Failed { signature: signature(run.subscriber.name(), &detail), detail }.into())
            }
            ExecutionEnd::Settled(verdict) => {
                inbox.remove(run, &verdict).await?;
                Ok(self.settled(run, &verdict).into())
            }
            ExecutionEnd::Behind(event) | ExecutionEnd::Queued(event) => Ok(LetterOutcome::behind(event).into()),
            ExecutionEnd::Elsewhere => Ok(End::Unended),
            ExecutionEnd::Outage(why) => self.outage(run, &incoming.for_log(&why)).await,
            ExecutionEnd::Failed(Failure::Outage(error)) => self.outage(run, &incoming.for_log(&text_of(&error))).await,
            ExecutionEnd::Undecodable(error) => {
                let reason =
                    if error.is_newer() { ParkReason::NewerVersion } else { ParkReason::Undecodable(error.reason()) };
                self.record(run, self.failed(run, &Refusal::Parked(reason, describe(&error))), Some(incoming)).await
            }
            ExecutionEnd::Failed(failure) => {
                if let Some(postponed) = failure.postponed() {
                    inbox.postpone(run, postponed, used_before(run.attempt, policy)).await?;
                    return Ok(LetterOutcome::Postponed { why: postponed.why.clone(), delay: postponed.delay }.into());
                }
                if inbox.may_still_settle(run, self.delivery.until_ended(incoming, run.subscriber.name())).await? {
                    return Ok(End::Unended);
                }
                self.record(run, self.failed(run, &Refusal::Failed(failure)), Some(incoming)).await
            }
        }
    }

    fn settled(&self, run: &Rerun<'_, I>, verdict: &Verdict) -> LetterOutcome {
        // An automatic retry continues with its key's next dead letter, so it needs no wake-up.
        if run.job.is_some() {
            self.wake_retries();
        }
        if *verdict == Verdict::Duplicate {
            return LetterOutcome::Settled;
        }
        let subscriber = run.subscriber.name();
        metrics::redriven(subscriber);
        if let Verdict::Compensated(action) = verdict {
            metrics::compensated(action);
        }
        tracing::info!(
            letter = run.id,
            operation = run.job.map(|id| id.to_string()).unwrap_or_default(),
            verdict = verdict.label(),
            detail = verdict.detail(),
            subscriber,
            event = %run.event_id,
            key = run.key,
            attempt = run.attempt,
            "redriven"
        );
        // A delivery that was only postponed was never reported as a dead letter.
        if run.job.is_some() || run.attempt > 1 || run.reason != "retrying" {
            self.emit(OpsEvent::redriven(subscriber, run.event_id, run.job));
        }
        LetterOutcome::Redriven
    }

    /// The dead letter is tried again, and no attempt is used up.
    async fn outage(&self, run: &Rerun<'_, I>, why: &str) -> Result<End, I::Error> {
        tracing::warn!(why, letter = run.id, "a dependency of the redrive is unavailable");
        self.delivery.inbox.record_outage(run).await?;
        Ok(End::Unended)
    }

    /// Gives the dead letter the state, reason and retry time that follow from `refusal`.
    pub(crate) async fn refuse(&self, run: &Rerun<'_, I>, refusal: Refusal) -> Result<End, I::Error> {
        self.fail(run, self.failed(run, &refusal)).await
    }

    fn failed(&self, run: &Rerun<'_, I>, refusal: &Refusal) -> Failed {
        let mut failed = refusal.to_failed(run.subscriber.name(), run.reason, run.attempt, run.subscriber.policy());
        failed.retry_after = failed.retry_after.map(|after| jittered(after, &*self.context().clock));
        failed
    }

    pub(crate) async fn fail(&self, run: &Rerun<'_, I>, failed: Failed) -> Result<End, I::Error> {
        self.record(run, failed, None).await
    }

    /// Records and reports a failure, whose text may quote `incoming`.
    async fn record(
        &self,
        run: &Rerun<'_, I>,
        mut failed: Failed,
        incoming: Option<&Incoming>,
    ) -> Result<End, I::Error> {
        let subscriber = run.subscriber.name();
        let logged = incoming.map_or_else(|| failed.detail.clone(), |incoming| incoming.for_log(&failed.detail));
        if logged != failed.detail {
            // An operation keeps its last signature, and belongs to no flow that could be erased.
            failed.signature = signature(subscriber, &logged.replace(MASKED, "#"));
        }
        tracing::warn!(
            letter = run.id,
            subscriber,
            event = %run.event_id,
            attempt = run.attempt,
            reason = failed.reason,
            error = logged,
            "a dead letter failed again"
        );
        if !self.delivery.inbox.fail(run, &failed).await? {
            return Ok(End::Unended);
        }
        if run.reason == "retrying" && failed.retry_after.is_none() {
            reporting::dead_lettered(subscriber, run.event_id, failed.reason, &logged);
        }
        metrics::redrive_failed(subscriber);
        self.emit(OpsEvent::redrive_failed(subscriber, run.event_id, run.job, &logged));
        Ok(LetterOutcome::Failed { detail: failed.detail, signature: failed.signature }.into())
    }

    fn emit(&self, event: OpsEvent) {
        self.context().ops.emit(self.context().clock.now(), event);
    }
}
