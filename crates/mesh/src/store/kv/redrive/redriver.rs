//! One letter, run again: the failed handler and no other, with the original bytes, through the decoding, the claim and the
//! settlement of every delivery.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::discard::discarded_meanwhile;
use super::operation::Outcome;
use super::operations::Operations;
use crate::base::ops::OpsEvent;
use crate::base::{failpoints, metrics};
use crate::delivery::dead_letter::refusal::{Refusal, SPENT, is_spent};
use crate::delivery::{Attempts, Delivery, Ended, ErasedSubscriber, Incoming, ParkReason, Registry, Verdict};
use crate::handler::failure::Failure;
use crate::handler::kv::Kv;
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::{Letter, Letters, place_of_key};
use crate::store::kv::entry::{Redrive, Requeue, State};
use crate::store::kv::inbox::Requeued;
use crate::store::kv::standing::Standing;
use crate::store::postgres::dead_letter;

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
