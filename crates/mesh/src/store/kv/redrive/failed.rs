//! What is written about a letter that was run and stays.

use uuid::Uuid;

use super::operation::Outcome;
use super::redriver::{End, KvRedriver, Run};
use crate::base::clock::jittered;
use crate::base::metrics;
use crate::base::ops::OpsEvent;
use crate::delivery::DeadReason;
use crate::delivery::dead_letter::refusal::{Failed, Refusal};
use crate::delivery::dead_letter::signature::signature;
use crate::nats::bucket::KvError;
use crate::store::kv::entry::FailedAttempt;

/// Writes that are tried again because somebody else wrote first.
const RACES_MAX: u32 = 5;

impl KvRedriver {
    /// Nothing can be said about the letter: it is looked at again, and no attempt is used up. A claim under which nothing
    /// happened is given back; one whose effect could not be recorded stays until it can.
    pub(super) async fn outage(&self, run: &Run<'_>, read_as: Uuid, why: &str) -> Result<End, KvError> {
        tracing::warn!(why, letter = run.held.id(), "what a redrive needs did not answer");
        let name = run.subscriber.name();
        if !self.inbox().is_unrecorded(read_as, name) {
            self.inbox().keep_on(name, read_as, run.attempt, run.attempt.saturating_sub(1)).await?;
        }
        Ok(End::Again)
    }

    pub(super) async fn failed(&self, run: &Run<'_>, read_as: Uuid, refusal: Refusal) -> Result<End, KvError> {
        let (letter, name, policy) = (&run.held.value, run.subscriber.name(), run.subscriber.policy());
        let mut failed = refusal.as_kept(name, &letter.reason, run.attempt, policy);
        failed.retry_after = failed.retry_after.map(|after| jittered(after, &*self.delivery().context.clock));
        self.keep_failure(run, read_as, failed).await
    }

    /// Writes down that the process that ran the letter has ended in the middle. Whether its effect happened is not known.
    pub(super) async fn cut_off(&self, run: &Run<'_>, read_as: Uuid) -> Result<End, KvError> {
        let error = "the process ended in the middle of it".to_owned();
        let (signature, reason) = (signature("-", &error), DeadReason::AttemptsExhausted.code());
        let failed = Failed { state: "dead", reason, detail: error, retry_after: None, signature };
        self.keep_failure(run, read_as, failed).await
    }

    async fn keep_failure(&self, run: &Run<'_>, read_as: Uuid, failed: Failed) -> Result<End, KvError> {
        let (letter, name, context) = (&run.held.value, run.subscriber.name(), &self.delivery().context);
        tracing::warn!(
            letter = run.held.id(),
            subscriber = name,
            event = %letter.event_id,
            attempt = run.attempt,
            reason = failed.reason,
            error = failed.detail,
            "a dead letter failed again"
        );
        metrics::redrive_failed(name);
        let operation = run.operation();
        let failure = FailedAttempt {
            attempt: run.attempt,
            at: context.clock.now(),
            error: failed.detail.clone(),
            build: Some(context.build.to_owned()),
            operation,
        };
        self.write_failure(&letter.name(), &failure, &failed).await?;
        self.inbox().keep_on(name, read_as, run.attempt, run.attempt).await?;
        self.tell(OpsEvent::redrive_failed(name, letter.event_id, operation, &failed.detail));
        Ok(End::Outcome(Outcome::Failed { detail: failed.detail, signature: failed.signature }))
    }

    /// It may have been discarded meanwhile.
    async fn write_failure(&self, name: &str, failure: &FailedAttempt, failed: &Failed) -> Result<(), KvError> {
        let mut races = 0;
        while let Some(held) = self.letters().find(name).await? {
            match self.letters().rewrite(&held, &held.failed(failure.clone(), failed)).await {
                Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                written => return written,
            }
        }
        Ok(())
    }
}
