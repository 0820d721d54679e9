//! Reruns one dead letter: only the failed handler, with the original bytes, through the same decoding, claim and settlement as
//! any delivery.
//!
//! Dead letters of different keys run concurrently, so that a slow one delays no other. Those of one key run in turn.
//!
//! A discard and a redrive write to different buckets, and still only one of them ends a dead letter. Each writes first and then
//! reads: a redrive claims the delivery and reads the dead letter again, a discard marks the dead letter and reads the claim. At
//! least one sees the other. If the redrive does, it gives way; otherwise the discard waits for it.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use envelope::{RawMessage, Timestamp};
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::operation::{Member, Operation, Outcome};
use super::operations::Operations;
use crate::base::clock::jittered;
use crate::base::ops::OpsEvent;
use crate::base::{failpoints, metrics};
use crate::delivery::dead_letter::refusal::{Failed, Refusal, SPENT, is_spent, used_before};
use crate::delivery::dead_letter::signature::signature;
use crate::delivery::{
    Attempts, DeadReason, Delivery, Ended, ErasedSubscriber, Incoming, ParkReason, Registry, Verdict,
};
use crate::handler::failure::{Failure, Postponed};
use crate::handler::kv::Kv;
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::{Discarded, Letter, Letters, subscriber_key};
use crate::store::kv::entry::{FailedAttempt, Redrive, Requeue, State};
use crate::store::kv::inbox::Requeued;
use crate::store::kv::standing::RevisionAges;

/// Reruns dead letters: the members of operations, and parked ones whose predecessor is resolved.
pub(crate) struct KvRedriver {
    pub(super) registry: Registry<Kv>,
    delivery: Delivery<KvInbox>,
    pub(super) operations: Operations,
    pub(super) memory: Mutex<Memory>,
    /// Notified when an operation has been recorded.
    pub(super) asked: Notify,
    /// Notified when a dead letter no longer blocks its key.
    pub(super) released: Arc<Notify>,
}

/// In-memory state in addition to the bucket.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Operations that others work on.
    pub(super) foreign: RevisionAges<Uuid>,
    /// Dead letters that wait for their retry time.
    pub(super) waiting: RevisionAges<String>,
    /// Keys whose first dead letter waits for its retry time, and until when they are skipped.
    pub(super) skip_until: HashMap<String, Instant>,
    /// Keys that have a dead letter running.
    pub(super) at_work: HashSet<String>,
    /// Operations that have ended: there is nothing to read about them any more.
    pub(super) ended: HashSet<Uuid>,
    /// Operations that a request in this process is running inline.
    pub(super) answering: HashSet<Uuid>,
}

/// The result of trying to run a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    Outcome(Outcome),
    /// It must be tried again.
    Again,
}

/// A dead letter that is being run.
pub(super) struct Run<'a> {
    pub(super) held: &'a StoredEntry<Letter>,
    pub(super) subscriber: &'a Arc<dyn ErasedSubscriber<Kv>>,
    redrive: Redrive,
    incoming: Arc<Incoming>,
    /// The attempt number, which includes this execution.
    pub(super) attempt: u32,
}

impl Run<'_> {
    /// The operation that it is part of.
    pub(super) fn operation(&self) -> Option<Uuid> {
        match self.redrive {
            Redrive::Operation(operation_id) => Some(operation_id),
            Redrive::Itself => None,
        }
    }
}

/// The inbox cannot have expired a dead letter younger than this: its settled entries live for days at least.
const REMEMBERED: Duration = Duration::from_secs(24 * 3_600);

impl KvRedriver {
    pub(super) fn over(registry: Registry<Kv>, delivery: Delivery<KvInbox>) -> Arc<Self> {
        let operations = Operations::new(delivery.inbox.letters().bucket().clone());
        Arc::new(Self {
            registry,
            released: Arc::clone(&delivery.pacing.released),
            delivery,
            operations,
            memory: Mutex::default(),
            asked: Notify::new(),
        })
    }

    /// The subscribers of this build.
    pub(crate) fn subscribers(&self) -> HashSet<&'static str> {
        self.registry.iter().map(|subscriber| subscriber.name()).collect()
    }

    pub(crate) fn inbox(&self) -> &KvInbox {
        &self.delivery.inbox
    }

    pub(super) fn letters(&self) -> &Letters {
        self.delivery.inbox.letters()
    }

    pub(super) fn delivery(&self) -> &Delivery<KvInbox> {
        &self.delivery
    }

    /// Wakes both tasks to look for work.
    pub(super) fn wake(&self) {
        self.memory().skip_until.clear();
        self.asked.notify_one();
        self.released.notify_one();
    }

    pub(super) fn memory(&self) -> std::sync::MutexGuard<'_, Memory> {
        // The state is consistent between any two statements, so a poisoned lock is safe to use.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the dead letter with this name, if it can run now. It is reread first, and runs only if `is_free` still accepts it.
    pub(super) async fn run_letter(
        &self,
        name: &str,
        redrive: Redrive,
        is_free: impl Fn(&StoredEntry<Letter>) -> bool,
    ) -> Result<End, KvError> {
        let key = name.rsplit_once('.').map_or(name, |(key, _)| key);
        let Some(_at_work) = self.enter(key.to_owned()) else { return Ok(End::Again) };
        let Some(held) = self.letters().find(name).await? else { return Ok(End::Outcome(Outcome::Settled)) };
        if !is_free(&held) {
            return Ok(End::Again);
        }
        let named = self.registry.iter().find(|subscriber| subscriber.name() == held.value.subscriber);
        let Some(subscriber) = named else {
            let detail = format!("{} has no subscriber `{}`", self.delivery.context.build, held.value.subscriber);
            return Ok(End::Outcome(Outcome::Refused(detail)));
        };
        let of_key = self.letters().of_key(&held.value.subscriber, &held.value.partition_key).await?;
        if let Some(earlier) = of_key.iter().rfind(|other| other.order() < held.order() && !other.value.is_discarded())
        {
            return Ok(waits(earlier.value.event_id));
        }
        let (incoming, read_as) = self.incoming(&held).await?;
        // A build that can decode what the previous one could not may find a different key from the stored one.
        let read_key = subscriber_key(subscriber.name(), incoming.key());
        let entered = (read_key != key).then(|| self.enter(read_key));
        if matches!(entered, Some(None)) {
            return Ok(End::Again);
        }
        self.claim_and_run(&held, subscriber, redrive, incoming, read_as).await
    }

    async fn claim_and_run(
        &self,
        held: &StoredEntry<Letter>,
        subscriber: &Arc<dyn ErasedSubscriber<Kv>>,
        redrive: Redrive,
        incoming: Arc<Incoming>,
        read_as: Uuid,
    ) -> Result<End, KvError> {
        let (event_id, counted, name) = (held.value.event_id, held.value.attempts, subscriber.name());
        let requeued = Requeued { subscriber: name, event_id, read_as, counted, redrive };
        let run = |attempt| Run { held, subscriber, redrive, incoming, attempt };
        // The permit is held until the run has ended.
        let mut permit = None;
        let admits = |attempt: u32| {
            let past = Attempts { begun: attempt.saturating_sub(1), ended: counted };
            // A retry after a conflict must not be blocked by its own earlier permit.
            drop(permit.take());
            permit = self.delivery.suspects.turn(past, subscriber.policy().attempts_max);
            permit.is_some()
        };
        match self.inbox().requeue(requeued, admits).await? {
            Requeue::Settled => {
                self.letters().remove(&held.value.name()).await?;
                Ok(End::Outcome(Outcome::Settled))
            }
            Requeue::Elsewhere => Ok(End::Again),
            // A dead letter is written before its mark in the inbox, and the mark may be missing until the message is
            // redelivered.
            Requeue::Forgotten if redrive == Redrive::Itself && self.is_fresh(held) => Ok(End::Again),
            Requeue::Forgotten => {
                let forgotten = anyhow!("the inbox does not remember this delivery any more");
                self.failed(&run(counted + 1), read_as, Refusal::Failed(Failure::Reject(forgotten))).await
            }
            Requeue::Interrupted(attempt) => self.record_interruption(&run(attempt), read_as).await,
            Requeue::Write(entry) => {
                failpoints::hit("redrive.after_requeue");
                self.execute(&run(entry.attempt), read_as).await
            }
            Requeue::Ours(attempt) => self.execute(&run(attempt), read_as).await,
        }
    }

    async fn execute(&self, run: &Run<'_>, read_as: Uuid) -> Result<End, KvError> {
        let Run { held, subscriber, incoming, attempt, .. } = run;
        let name = subscriber.name();
        if self.yields_to_discard(run, read_as).await? {
            return Ok(discarded_meanwhile());
        }
        if let Err(error) = incoming.metadata() {
            let refusal =
                Refusal::Parked(ParkReason::Undecodable(error.reason()), crate::base::errors::describe(error));
            return self.failed(run, read_as, refusal).await;
        }
        let is_unrecorded = self.inbox().is_unrecorded(read_as, name);
        if is_spent(&held.value.reason, *attempt, subscriber.policy()) && !is_unrecorded {
            return self.failed(run, read_as, Refusal::Failed(anyhow!(SPENT).into())).await;
        }
        match self.delivery.redeliver(subscriber, incoming, *attempt, ()).await {
            Ended::Settled(verdict) => self.settled(run, read_as, &verdict).await,
            Ended::Behind(event) | Ended::Queued(event) => Ok(waits(event)),
            Ended::Elsewhere => Ok(End::Again),
            Ended::Outage(why) => self.outage(run, read_as, &why).await,
            Ended::Failed(Failure::Outage(error)) => self.outage(run, read_as, &format!("{error:#}")).await,
            Ended::Undecodable(error) => {
                let reason =
                    if error.is_newer() { ParkReason::NewerVersion } else { ParkReason::Undecodable(error.reason()) };
                self.failed(run, read_as, Refusal::Parked(reason, crate::base::errors::describe(&error))).await
            }
            Ended::Failed(failure) => {
                if let Some(postponed) = failure.postponed() {
                    return self.postpone(run, read_as, postponed).await;
                }
                // A timed-out handler continues for up to a minute, and may still settle the delivery. Without an operation,
                // whose lease shows other processes that this one is alive, they would take the claim as abandoned. In that
                // case the failure is recorded now.
                if run.operation().is_some() {
                    let has_ended = self.delivery.until_ended(incoming, name).await;
                    if !has_ended || self.inbox().state(read_as, name).await? == Some(State::Settled) {
                        return Ok(End::Again);
                    }
                }
                self.failed(run, read_as, Refusal::Failed(failure)).await
            }
        }
    }

    /// Whether the dead letter is too young for its inbox entry to have expired.
    fn is_fresh(&self, held: &StoredEntry<Letter>) -> bool {
        self.delivery.context.clock.now().as_offset() - held.kept_at() < REMEMBERED
    }

    /// Removes the dead letter of a settled delivery. A crash before that leaves a dead letter that the next run finds settled.
    async fn settled(&self, run: &Run<'_>, read_as: Uuid, verdict: &Verdict) -> Result<End, KvError> {
        let (letter, name) = (&run.held.value, run.subscriber.name());
        if read_as != letter.event_id {
            self.inbox().settle_as_well(name, letter.event_id).await?;
        }
        self.letters().remove(&letter.name()).await?;
        // An automatic retry continues with its key's next dead letter, so it needs no wake-up.
        if run.operation().is_some() {
            self.released.notify_one();
        }
        if *verdict == Verdict::Duplicate {
            return Ok(End::Outcome(Outcome::Settled));
        }
        metrics::redriven(name);
        if let Verdict::Compensated(action) = verdict {
            metrics::compensated(action);
        }
        tracing::info!(
            letter = run.held.id(),
            operation = run.operation().map(|id| id.to_string()).unwrap_or_default(),
            verdict = verdict.label(),
            detail = verdict.detail(),
            subscriber = name,
            event = %letter.event_id,
            key = letter.partition_key,
            attempt = run.attempt,
            "redriven"
        );
        self.emit(OpsEvent::redriven(name, letter.event_id, run.operation()));
        Ok(End::Outcome(Outcome::Redriven))
    }

    pub(super) fn emit(&self, event: OpsEvent) {
        let context = &self.delivery.context;
        context.ops.emit(context.clock.now(), event);
    }
}

fn waits(event: Uuid) -> End {
    End::Outcome(Outcome::Waits(format!("{event} of the same key is still dead-lettered")))
}

/// Marks a key as having a dead letter running in this process, until dropped. Any other claim of this process was left by an
/// outage.
pub(super) struct AtWork<'a> {
    redriver: &'a KvRedriver,
    key: String,
}

impl KvRedriver {
    /// Whether this process is running a dead letter of this subscriber and key.
    pub(super) fn is_at_work(&self, key: &str) -> bool {
        self.memory().at_work.contains(key)
    }

    /// Locks a subscriber and key for one run; `None` while this process runs another of its dead letters.
    pub(super) fn enter(&self, key: String) -> Option<AtWork<'_>> {
        let is_free = self.memory().at_work.insert(key.clone());
        is_free.then(|| AtWork { redriver: self, key })
    }
}

impl Drop for AtWork<'_> {
    fn drop(&mut self) {
        self.redriver.memory().at_work.remove(&self.key);
    }
}

impl Member {
    /// Whether the dead letter was discarded after the preview. Redriving one that was previewed as discarded undoes the discard.
    pub(super) fn was_discarded_since(&self, letter: &StoredEntry<Letter>) -> bool {
        letter.value.is_discarded() && letter.key != self.place
    }
}

pub(super) fn discarded_meanwhile() -> End {
    refused("discarded meanwhile")
}

fn refused(why: &str) -> End {
    End::Outcome(Outcome::Refused(why.to_owned()))
}

impl KvRedriver {
    /// Discards a dead letter if it still matches the preview.
    pub(super) async fn discard_one(&self, member: &Member, operation: &Operation) -> Result<End, KvError> {
        let Some(letter) = self.letters().find(&member.name).await? else { return Ok(End::Outcome(Outcome::Settled)) };
        let (_, read_as) = self.incoming(&letter).await?;
        if !letter.value.is_discarded() {
            if letter.revision != member.revision {
                return Ok(refused("it changed after it was shown"));
            }
            if self.is_running(&letter.value, read_as).await? {
                return Ok(refused("its handler is running"));
            }
            let (by, reason) = (operation.requested_by.clone(), operation.reason.clone());
            match self.letters().rewrite(&letter, &letter.discarded(Discarded { at: self.now(), by, reason })).await {
                Err(KvError::Conflict { .. }) => return Ok(refused("it changed after it was shown")),
                written => written?,
            }
        }
        // Also cleans up after a process that died before it removed the old entry.
        self.letters().forget_waiting(&member.name).await?;
        if self.is_running(&letter.value, read_as).await? {
            return Ok(End::Again);
        }
        if self.inbox().state(read_as, &letter.value.subscriber).await? == Some(State::Settled) {
            self.letters().remove(&member.name).await?;
            return Ok(End::Outcome(Outcome::Settled));
        }
        metrics::discarded(1);
        Ok(End::Outcome(Outcome::Discarded))
    }

    async fn is_running(&self, letter: &Letter, read_as: Uuid) -> Result<bool, KvError> {
        let Some(&subscriber) = self.subscribers().get(letter.subscriber.as_str()) else { return Ok(false) };
        let is_running_here = self.is_at_work(&subscriber_key(subscriber, &letter.partition_key));
        self.inbox().is_being_redriven(read_as, subscriber, is_running_here).await
    }

    /// Releases the claim if the dead letter was discarded before the claim was written.
    pub(super) async fn yields_to_discard(&self, run: &Run<'_>, read_as: Uuid) -> Result<bool, KvError> {
        let name = run.subscriber.name();
        if run.held.value.is_discarded() || self.inbox().is_unrecorded(read_as, name) {
            return Ok(false);
        }
        let now = self.letters().find(&run.held.value.name()).await?;
        let is_discarded = now.is_some_and(|letter| letter.value.is_discarded());
        if is_discarded {
            self.inbox().release_claim(name, read_as, run.attempt, run.attempt.saturating_sub(1)).await?;
        }
        Ok(is_discarded)
    }

    /// Returns a dead letter's message, and the id under which this build claims it.
    pub(super) async fn incoming(&self, held: &StoredEntry<Letter>) -> Result<(Arc<Incoming>, Uuid), KvError> {
        let Letter { event_id, subscriber, message, stream_sequence, .. } = &held.value;
        let raw = self.letters().raw(*event_id, subscriber, message).await?.unwrap_or_else(|spoilt| {
            tracing::error!(%spoilt, letter = held.id(), "the message of a dead letter cannot be put together");
            RawMessage { subject: String::new(), headers: Vec::new(), body: Vec::new() }
        });
        let incoming = Incoming::new(raw, *stream_sequence, Timestamp::from_offset(held.kept_at()), true);
        let incoming = incoming.recorded_as(*event_id).unwrap_or(incoming);
        // Without an envelope, the id was derived from the bytes and their storage time, so the stored id is used.
        let read_as = if incoming.metadata().is_ok() { incoming.id() } else { *event_id };
        Ok((Arc::new(incoming), read_as))
    }
}

/// How often a write is retried after a revision conflict.
const RACES_MAX: u32 = 5;

impl KvRedriver {
    /// Handles an outage: the dead letter is tried again, and no attempt is used up. A claim without an effect is released; one
    /// whose effect could not be recorded stays until it can be.
    pub(super) async fn outage(&self, run: &Run<'_>, read_as: Uuid, why: &str) -> Result<End, KvError> {
        tracing::warn!(why, letter = run.held.id(), "a dependency of the redrive is unavailable");
        let name = run.subscriber.name();
        if !self.inbox().is_unrecorded(read_as, name) {
            self.inbox().release_claim(name, read_as, run.attempt, run.attempt.saturating_sub(1)).await?;
        }
        Ok(End::Again)
    }

    pub(super) async fn failed(&self, run: &Run<'_>, read_as: Uuid, refusal: Refusal) -> Result<End, KvError> {
        let (letter, name, policy) = (&run.held.value, run.subscriber.name(), run.subscriber.policy());
        let mut failed = refusal.to_failed(name, &letter.reason, run.attempt, policy);
        failed.retry_after = failed.retry_after.map(|after| jittered(after, &*self.delivery().context.clock));
        self.record_failure(run, read_as, failed).await
    }

    /// Records that the process running the dead letter died mid-run. Whether its effect happened is unknown.
    pub(super) async fn record_interruption(&self, run: &Run<'_>, read_as: Uuid) -> Result<End, KvError> {
        let error = "the process ended in the middle of it".to_owned();
        let (signature, reason) = (signature("-", &error), DeadReason::AttemptsExhausted.code());
        let failed = Failed { state: "dead", reason, detail: error, retry_after: None, signature };
        self.record_failure(run, read_as, failed).await
    }

    async fn record_failure(&self, run: &Run<'_>, read_as: Uuid, failed: Failed) -> Result<End, KvError> {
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
        self.change_letter(&letter.name(), |held| held.failed(failure.clone(), &failed)).await?;
        self.inbox().release_claim(name, read_as, run.attempt, run.attempt).await?;
        self.emit(OpsEvent::redrive_failed(name, letter.event_id, operation, &failed.detail));
        Ok(End::Outcome(Outcome::Failed { detail: failed.detail, signature: failed.signature }))
    }

    /// Parks the dead letter for an automatic retry, and gives its attempt back.
    async fn postpone(&self, run: &Run<'_>, read_as: Uuid, postponed: &Postponed) -> Result<End, KvError> {
        let attempts = used_before(run.attempt, run.subscriber.policy());
        self.change_letter(&run.held.value.name(), |held| held.postponed(postponed, attempts)).await?;
        self.inbox().release_claim(run.subscriber.name(), read_as, run.attempt, attempts).await?;
        Ok(End::Outcome(Outcome::Waits(postponed.why.clone())))
    }

    /// Changes a dead letter, rereading it first: it may have been discarded meanwhile.
    async fn change_letter(&self, name: &str, change: impl Fn(&StoredEntry<Letter>) -> Letter) -> Result<(), KvError> {
        let mut races = 0;
        while let Some(held) = self.letters().find(name).await? {
            match self.letters().rewrite(&held, &change(&held)).await {
                Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                written => return written,
            }
        }
        Ok(())
    }
}
