//! Claims a dead letter for the engine to rerun, or discards it, and records the end.
//!
//! Dead letters of different keys run concurrently, so that a slow one delays no other. Those of one key run in turn.
//!
//! A discard and a redrive write to different buckets, and still only one of them ends a dead letter. Each writes first and then
//! reads: a redrive claims the delivery and reads the dead letter again, a discard marks the dead letter and reads the claim. At
//! least one sees the other. If the redrive does, it gives way; otherwise the discard waits for it.

use std::sync::Arc;
use std::time::Duration;

use envelope::{RawMessage, Timestamp};
use uuid::Uuid;

use super::job::{Job, Member};
use super::redriver::KvRedriver;
use crate::base::errors::describe;
use crate::base::{failpoints, metrics};
use crate::delivery::dead_letter::refusal::{Failed, Refusal};
use crate::delivery::{Attempts, ErasedSubscriber, Incoming, ParkReason, Verdict};
use crate::handler::failure::Postponed;
use crate::handler::kv::Kv;
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::{Discarded, Letter, name_of, subscriber_key};
use crate::store::kv::entry::{FailedAttempt, Redrive, Requeue, State};
use crate::store::kv::inbox::Requeued;
use crate::store::redrive::rerun::{Rerun, Reruns, interruption};
use crate::store::redrive::{End, LetterOutcome};

/// The inbox cannot have expired a dead letter younger than this: its settled entries live for days at least.
const REMEMBERED: Duration = Duration::from_secs(24 * 3_600);

const DISCARDED_MEANWHILE: &str = "discarded meanwhile";

impl KvRedriver {
    pub(super) async fn redrive_member(&self, member: &Member, job: &Job) -> Result<End, KvError> {
        if self.letters().find(&member.name).await?.is_some_and(|letter| member.was_discarded_since(&letter)) {
            return Ok(refused(DISCARDED_MEANWHILE));
        }
        let redrive = Redrive::Operation(job.operation_id);
        self.run_letter(&member.name, redrive, |letter| !member.was_discarded_since(letter)).await
    }

    /// Runs the dead letter with this name, if it can run now. It is reread first, and runs only if `is_free` still accepts it.
    pub(super) async fn run_letter(
        &self,
        name: &str,
        redrive: Redrive,
        is_free: impl Fn(&StoredEntry<Letter>) -> bool,
    ) -> Result<End, KvError> {
        let key = name.rsplit_once('.').map_or(name, |(key, _)| key);
        let Some(_guard) = self.lock_key(key.to_owned()) else { return Ok(End::Busy) };
        let Some(stored) = self.letters().find(name).await? else { return Ok(LetterOutcome::Settled.into()) };
        if !is_free(&stored) {
            return Ok(End::Busy);
        }
        let Some(subscriber) = self.engine.registry.named(&stored.value.subscriber) else {
            return Ok(self.engine.no_subscriber(&stored.value.subscriber).into());
        };
        let of_key = self.letters().of_key(&stored.value.subscriber, &stored.value.partition_key).await?;
        if let Some(earlier) =
            of_key.iter().rfind(|other| other.order() < stored.order() && !other.value.is_discarded())
        {
            return Ok(LetterOutcome::behind(earlier.value.event_id).into());
        }
        let (incoming, read_as) = self.incoming(&stored).await?;
        // A build that can decode what the previous one could not may find a different key from the stored one.
        let read_key = subscriber_key(subscriber.name(), incoming.key());
        let second_guard = (read_key != key).then(|| self.lock_key(read_key));
        if matches!(second_guard, Some(None)) {
            return Ok(End::Busy);
        }
        self.claim_and_run(&stored, subscriber, redrive, incoming, read_as).await
    }

    async fn claim_and_run(
        &self,
        stored: &StoredEntry<Letter>,
        subscriber: &Arc<dyn ErasedSubscriber<Kv>>,
        redrive: Redrive,
        incoming: Arc<Incoming>,
        read_as: Uuid,
    ) -> Result<End, KvError> {
        let Letter { event_id, attempts: counted, ref partition_key, ref reason, .. } = stored.value;
        let job = if let Redrive::Operation(job) = redrive { Some(job) } else { None };
        // A dead letter is written before its mark in the inbox, and the mark may be missing until the message is redelivered.
        let awaits_mark = job.is_none() && self.now().as_offset() - stored.kept_at() < REMEMBERED;
        let requeued = Requeued { subscriber: subscriber.name(), event_id, read_as, counted, redrive, awaits_mark };
        let id = stored.id();
        let key = partition_key;
        let run = |attempt| Rerun { id, letter: (), subscriber, event_id, read_as, key, reason, attempt, job };
        // The permit is held until the run has ended.
        let mut permit = None;
        let admits = |attempt: u32| {
            let past = Attempts { begun: attempt.saturating_sub(1), ended: counted };
            // A retry after a conflict must not be blocked by its own earlier permit.
            drop(permit.take());
            permit = self.engine.delivery.suspects.turn(past, subscriber.policy().attempts_max);
            permit.is_some()
        };
        match self.inbox().requeue(requeued, admits).await? {
            Requeue::Settled => {
                self.letters().remove(&stored.value.name()).await.map(|()| LetterOutcome::Settled.into())
            }
            Requeue::Elsewhere => Ok(End::Busy),
            // Whether its effect happened is unknown.
            Requeue::Interrupted(attempt) => self.engine.fail(&run(attempt), interruption()).await,
            Requeue::Write(entry) => {
                failpoints::hit("redrive.after_requeue");
                self.execute(&run(entry.attempt), &stored.value, &incoming).await
            }
            Requeue::Ours(attempt) => self.execute(&run(attempt), &stored.value, &incoming).await,
        }
    }

    /// Runs a claimed dead letter, unless it was discarded before the claim was written.
    async fn execute(
        &self,
        run: &Rerun<'_, KvInbox>,
        letter: &Letter,
        incoming: &Arc<Incoming>,
    ) -> Result<End, KvError> {
        if !letter.is_discarded()
            && !self.inbox().has_unrecorded_effect(run)
            && self.letters().find(&letter.name()).await?.is_some_and(|now| now.value.is_discarded())
        {
            self.inbox().release_claim(run, run.attempt.saturating_sub(1)).await?;
            return Ok(refused(DISCARDED_MEANWHILE));
        }
        match incoming.metadata() {
            Ok(_) => self.engine.rerun(run, incoming).await,
            Err(error) => {
                self.engine.refuse(run, Refusal::Parked(ParkReason::Undecodable(error.reason()), describe(error))).await
            }
        }
    }

    /// Discards a dead letter if it still matches the preview.
    pub(super) async fn discard_member(&self, member: &Member, job: &Job) -> Result<End, KvError> {
        let Some(letter) = self.letters().find(&member.name).await? else { return Ok(LetterOutcome::Settled.into()) };
        let (_, read_as) = self.incoming(&letter).await?;
        if !letter.value.is_discarded() {
            if letter.revision != member.revision {
                return Ok(refused("it changed after it was shown"));
            }
            if self.is_running(&letter.value, read_as).await? {
                return Ok(refused("its handler is running"));
            }
            let by = job.requested_by.clone();
            let reason = job.reason.clone();
            match self.letters().rewrite(&letter, &letter.discarded(Discarded { at: self.now(), by, reason })).await {
                Err(KvError::Conflict { .. }) => return Ok(refused("it changed after it was shown")),
                written => written?,
            }
        }
        // Also cleans up after a process that died before it removed the old entry.
        self.letters().forget_waiting(&member.name).await?;
        if self.is_running(&letter.value, read_as).await? {
            return Ok(End::Busy);
        }
        if self.inbox().state(read_as, &letter.value.subscriber).await? == Some(State::Settled) {
            self.letters().remove(&member.name).await?;
            return Ok(LetterOutcome::Settled.into());
        }
        metrics::discarded(1);
        Ok(LetterOutcome::Discarded.into())
    }

    async fn is_running(&self, letter: &Letter, read_as: Uuid) -> Result<bool, KvError> {
        let Some(&subscriber) = self.engine.subscribers().get(letter.subscriber.as_str()) else { return Ok(false) };
        let is_running_here = self.is_key_locked(&subscriber_key(subscriber, &letter.partition_key));
        self.inbox().is_being_redriven(read_as, subscriber, is_running_here).await
    }

    /// Returns a dead letter's message, and the id under which this build claims it.
    async fn incoming(&self, stored: &StoredEntry<Letter>) -> Result<(Arc<Incoming>, Uuid), KvError> {
        let Letter { event_id, subscriber, message, stream_sequence, .. } = &stored.value;
        let raw = self.letters().raw(*event_id, subscriber, message).await?.unwrap_or_else(|corrupt| {
            tracing::error!(%corrupt, letter = stored.id(), "the message of a dead letter cannot be put together");
            RawMessage { subject: String::new(), headers: Vec::new(), body: Vec::new() }
        });
        let incoming = Incoming::new(raw, *stream_sequence, Timestamp::from_offset(stored.kept_at()), true);
        let incoming = incoming.recorded_as(*event_id).unwrap_or(incoming);
        // Without an envelope, the id was derived from the bytes and their storage time, so the stored id is used.
        let read_as = if incoming.metadata().is_ok() { incoming.id() } else { *event_id };
        Ok((Arc::new(incoming), read_as))
    }

    /// Whether this process is running a dead letter of this subscriber and key.
    pub(super) fn is_key_locked(&self, key: &str) -> bool {
        self.local().locked_keys.contains(key)
    }

    /// Locks a subscriber and key for one run; `None` while this process runs another of its dead letters.
    fn lock_key(&self, key: String) -> Option<KeyGuard<'_>> {
        let is_free = self.local().locked_keys.insert(key.clone());
        is_free.then(|| KeyGuard { redriver: self, key })
    }
}

/// Marks a key as having a dead letter running in this process, until dropped. Any other claim of this process was left by an
/// outage.
struct KeyGuard<'a> {
    redriver: &'a KvRedriver,
    key: String,
}

impl Drop for KeyGuard<'_> {
    fn drop(&mut self) {
        self.redriver.local().locked_keys.remove(&self.key);
    }
}

impl Member {
    /// Whether the dead letter was discarded after the preview. Redriving one that was previewed as discarded undoes the discard.
    fn was_discarded_since(&self, letter: &StoredEntry<Letter>) -> bool {
        letter.value.is_discarded() && letter.key != self.place
    }
}

fn refused(why: &str) -> End {
    LetterOutcome::Refused(why.to_owned()).into()
}

impl Reruns for KvInbox {
    type Error = KvError;

    fn has_unrecorded_effect(&self, run: &Rerun<'_, Self>) -> bool {
        self.is_unrecorded(run.read_as, run.subscriber.name())
    }

    /// Without a job, whose lease shows other processes that this one is alive, they would take the claim as abandoned during
    /// the wait. In that case the failure is recorded now.
    async fn may_still_settle(
        &self,
        run: &Rerun<'_, Self>,
        handler_ends: impl Future<Output = bool> + Send,
    ) -> Result<bool, KvError> {
        if run.job.is_none() {
            return Ok(false);
        }
        Ok(!handler_ends.await || self.state(run.read_as, run.subscriber.name()).await? == Some(State::Settled))
    }

    /// A crash before this leaves a dead letter that the next run finds settled.
    async fn remove(&self, run: &Rerun<'_, Self>, _: &Verdict) -> Result<(), KvError> {
        if run.read_as != run.event_id {
            self.settle_as_well(run.subscriber.name(), run.event_id).await?;
        }
        self.letters().remove(&letter_name(run)).await
    }

    /// A claim without an effect is released; one whose effect could not be recorded stays until it can be.
    async fn record_outage(&self, run: &Rerun<'_, Self>) -> Result<(), KvError> {
        if self.has_unrecorded_effect(run) {
            Ok(())
        } else {
            self.release_claim(run, run.attempt.saturating_sub(1)).await
        }
    }

    async fn postpone(&self, run: &Rerun<'_, Self>, postponed: &Postponed, attempts: u32) -> Result<(), KvError> {
        self.letters().change(&letter_name(run), |stored| stored.postponed(postponed, attempts)).await?;
        self.release_claim(run, attempts).await
    }

    async fn fail(&self, run: &Rerun<'_, Self>, failed: &Failed) -> Result<bool, KvError> {
        let failure = FailedAttempt {
            attempt: run.attempt,
            at: self.context().clock.now(),
            error: failed.detail.clone(),
            stack: failed.stack.clone(),
            build: Some(self.context().build.to_owned()),
            operation: run.job,
        };
        self.letters().change(&letter_name(run), |stored| stored.failed(failure.clone(), failed)).await?;
        self.release_claim(run, run.attempt).await.map(|()| true)
    }
}

fn letter_name(run: &Rerun<'_, KvInbox>) -> String {
    name_of(run.subscriber.name(), run.key, run.event_id)
}
