//! One letter, run again: the failed handler and no other, with the original bytes, through the decoding, the claim and the
//! settlement of every delivery.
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
use crate::delivery::dead_letter::refusal::{Failed, Refusal, SPENT, is_spent};
use crate::delivery::dead_letter::signature::signature;
use crate::delivery::{
    Attempts, DeadReason, Delivery, Ended, ErasedSubscriber, Incoming, ParkReason, Registry, Verdict,
};
use crate::handler::failure::Failure;
use crate::handler::kv::Kv;
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::{Discarded, Letter, Letters, place_of_key};
use crate::store::kv::entry::{FailedAttempt, Redrive, Requeue, State};
use crate::store::kv::inbox::Requeued;
use crate::store::kv::standing::Standing;

/// Runs letters again: those of operations, and those that waited behind one that is out of the way.
pub(crate) struct KvRedriver {
    registry: Registry<Kv>,
    delivery: Delivery<KvInbox>,
    pub(super) operations: Operations,
    pub(super) memory: Mutex<Memory>,
    /// Raised when an operation has been written down.
    pub(super) asked: Notify,
    /// Raised when a letter has gone out of the way of others.
    pub(super) released: Notify,
}

/// What this process knows beside the bucket.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Operations that others work on.
    pub(super) foreign: Standing<Uuid>,
    /// Letters that wait for their time.
    pub(super) waiting: Standing<String>,
    /// Keys whose first letter does, and until when nobody looks at them.
    pub(super) left_alone: HashMap<String, Instant>,
    /// Keys of which a letter is being run.
    pub(super) at_work: HashSet<String>,
    /// Operations that have ended: there is nothing to read about them any more.
    pub(super) ended: HashSet<Uuid>,
    /// Operations that are being done by who answers.
    pub(super) answering: HashSet<Uuid>,
}

/// What became of one look at a letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    Outcome(Outcome),
    /// It has to be looked at again.
    Again,
}

/// A letter that is being run.
pub(super) struct Run<'a> {
    pub(super) held: &'a Placed<Letter>,
    pub(super) subscriber: &'a Arc<dyn ErasedSubscriber<Kv>>,
    redrive: Redrive,
    incoming: Arc<Incoming>,
    /// This execution counts already.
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

/// So young a letter is remembered by the inbox, whose settled entries live for days at least.
const REMEMBERED: Duration = Duration::from_secs(24 * 3_600);

impl KvRedriver {
    pub(super) fn over(registry: Registry<Kv>, delivery: Delivery<KvInbox>) -> Arc<Self> {
        let operations = Operations::new(delivery.inbox.letters().bucket().clone());
        Arc::new(Self {
            registry,
            delivery,
            operations,
            memory: Mutex::default(),
            asked: Notify::new(),
            released: Notify::new(),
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

    /// There may be something to do.
    pub(super) fn wake(&self) {
        self.memory().left_alone.clear();
        self.asked.notify_one();
        self.released.notify_one();
    }

    pub(super) fn memory(&self) -> std::sync::MutexGuard<'_, Memory> {
        // It is whole between any two statements, so a panic elsewhere does not spoil it.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the letter of this name, if it can be run now. What goes on by itself is looked at once more: only `is_free`
    /// letters are run then.
    pub(super) async fn run_letter(
        &self,
        name: &str,
        redrive: Redrive,
        is_free: impl Fn(&Placed<Letter>) -> bool,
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
        // A build that reads what the one before could not finds another key than the one under which it was kept.
        let read_key = place_of_key(subscriber.name(), incoming.key());
        let entered = (read_key != key).then(|| self.enter(read_key));
        if matches!(entered, Some(None)) {
            return Ok(End::Again);
        }
        self.claim_and_run(&held, subscriber, redrive, incoming, read_as).await
    }

    async fn claim_and_run(
        &self,
        held: &Placed<Letter>,
        subscriber: &Arc<dyn ErasedSubscriber<Kv>>,
        redrive: Redrive,
        incoming: Arc<Incoming>,
        read_as: Uuid,
    ) -> Result<End, KvError> {
        let (event_id, counted, name) = (held.value.event_id, held.value.attempts, subscriber.name());
        let requeued = Requeued { subscriber: name, event_id, read_as, counted, redrive };
        let run = |attempt| Run { held, subscriber, redrive, incoming, attempt };
        // Held until the letter has its end.
        let mut turn = None;
        let admits = |attempt: u32| {
            let past = Attempts { begun: attempt.saturating_sub(1), ended: counted };
            // Asked again after a race, it must not be in its own way.
            drop(turn.take());
            turn = self.delivery.suspects.turn(past, subscriber.policy().attempts_max);
            turn.is_some()
        };
        match self.inbox().requeue(requeued, admits).await? {
            Requeue::Settled => {
                self.letters().remove(&held.value.name()).await?;
                Ok(End::Outcome(Outcome::Settled))
            }
            Requeue::Elsewhere => Ok(End::Again),
            // The letter is written before its mark in the inbox, which may wait for the message to come again.
            Requeue::Forgotten if redrive == Redrive::Itself && self.is_fresh(held) => Ok(End::Again),
            Requeue::Forgotten => {
                let forgotten = anyhow!("the inbox does not remember this delivery any more");
                self.failed(&run(counted + 1), read_as, Refusal::Failed(Failure::Reject(forgotten))).await
            }
            Requeue::CutOff(attempt) => self.cut_off(&run(attempt), read_as).await,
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
            Ended::Behind(event) => Ok(waits(event)),
            Ended::Elsewhere => Ok(End::Again),
            Ended::Outage(why) => self.outage(run, read_as, &why).await,
            Ended::Failed(Failure::Outage(error)) => self.outage(run, read_as, &format!("{error:#}")).await,
            Ended::Undecodable(error) => {
                let reason =
                    if error.is_newer() { ParkReason::NewerVersion } else { ParkReason::Undecodable(error.reason()) };
                self.failed(run, read_as, Refusal::Parked(reason, crate::base::errors::describe(&error))).await
            }
            Ended::Failed(failure) => {
                // A handler that took too long goes on for up to a minute, and may settle it after all. Without an operation, which
                // others see at work, they would take the claim for one that was left behind: then its failure is written now.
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

    /// Whether the inbox cannot have forgotten the letter yet.
    fn is_fresh(&self, held: &Placed<Letter>) -> bool {
        self.delivery.context.clock.now().as_offset() - held.kept_at() < REMEMBERED
    }

    /// The settlement stands, so the letter is not needed any more. A process that ends before this line leaves a letter
    /// that the next look finds settled.
    async fn settled(&self, run: &Run<'_>, read_as: Uuid, verdict: &Verdict) -> Result<End, KvError> {
        let (letter, name) = (&run.held.value, run.subscriber.name());
        if read_as != letter.event_id {
            self.inbox().settle_as_well(name, letter.event_id).await?;
        }
        self.letters().remove(&letter.name()).await?;
        // What goes on by itself is followed by the next of its key as it is.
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
        self.tell(OpsEvent::redriven(name, letter.event_id, run.operation()));
        Ok(End::Outcome(Outcome::Redriven))
    }

    pub(super) fn tell(&self, event: OpsEvent) {
        let context = &self.delivery.context;
        context.ops.emit(context.clock.now(), event);
    }
}

fn waits(event: Uuid) -> End {
    End::Outcome(Outcome::Waits(format!("{event} of the same key is still kept")))
}

/// A key of which a letter is at work here, until this is dropped. So what this process has claimed and does not run is what an
/// outage left.
pub(super) struct AtWork<'a> {
    redriver: &'a KvRedriver,
    key: String,
}

impl KvRedriver {
    /// Whether a letter of this subscriber and key is at work here.
    pub(super) fn is_at_work(&self, key: &str) -> bool {
        self.memory().at_work.contains(key)
    }

    /// Begins with a letter of this subscriber and key; none while another one is at work here.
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
    /// Whether the letter was discarded after it was shown. A redrive of one that was shown as discarded is meant to undo that.
    pub(super) fn was_discarded_since(&self, letter: &Placed<Letter>) -> bool {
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
    /// Discards a letter that still is what was shown.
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
        // Also after a process that ended before it took the letter from its old place.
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
        let is_running_here = self.is_at_work(&place_of_key(subscriber, &letter.partition_key));
        self.inbox().is_being_redriven(read_as, subscriber, is_running_here).await
    }

    /// Gives the claim back when the letter was discarded before it was written.
    pub(super) async fn yields_to_discard(&self, run: &Run<'_>, read_as: Uuid) -> Result<bool, KvError> {
        let name = run.subscriber.name();
        if run.held.value.is_discarded() || self.inbox().is_unrecorded(read_as, name) {
            return Ok(false);
        }
        let now = self.letters().find(&run.held.value.name()).await?;
        let is_discarded = now.is_some_and(|letter| letter.value.is_discarded());
        if is_discarded {
            self.inbox().keep_on(name, read_as, run.attempt, run.attempt.saturating_sub(1)).await?;
        }
        Ok(is_discarded)
    }

    /// The message of a letter, and the id under which this build claims it.
    pub(super) async fn incoming(&self, held: &Placed<Letter>) -> Result<(Arc<Incoming>, Uuid), KvError> {
        let Letter { event_id, subscriber, message, stream_sequence, .. } = &held.value;
        let raw = self.letters().raw(*event_id, subscriber, message).await?.unwrap_or_else(|spoilt| {
            tracing::error!(%spoilt, letter = held.id(), "the message of a dead letter cannot be put together");
            RawMessage { subject: String::new(), headers: Vec::new(), body: Vec::new() }
        });
        let incoming = Incoming::new(raw, *stream_sequence, Timestamp::from_offset(held.kept_at()), true);
        let incoming = incoming.recorded_as(*event_id).unwrap_or(incoming);
        // Without an envelope it has the id of its bytes, which went by the time at which they were stored.
        let read_as = if incoming.metadata().is_ok() { incoming.id() } else { *event_id };
        Ok((Arc::new(incoming), read_as))
    }
}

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
