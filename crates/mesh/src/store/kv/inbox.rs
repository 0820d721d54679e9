//! The inbox of a service without a database: claims a delivery, runs its handler, and settles it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use protocol::subscriber::Pause;
use uuid::Uuid;

use super::dead_letters::Letters;
use super::entry::{self, Begin, Claim, Entry, FailedAttempt, Redrive, Requeue, State};
use super::pacing::KvPacing;
use super::standing::RevisionAges;
use super::{DEAD, INBOX, read_position};
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::delivery::content::Content;
use crate::delivery::dead_letter::DeadLetter;
use crate::delivery::{
    Attempts, Begun, Execution, ExecutionEnd, Inbox, Incoming, Next, Outage, Prepared, ReadPosition, Verdict,
};
use crate::handler::kv::Kv;
use crate::handler::rate::Rate;
use crate::handler::subscriber::Handled;
use crate::nats::Broker;
use crate::nats::bucket::writes::Writes;
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, bucket_name};
use crate::store::redrive::rerun::Rerun;

/// How often a write is retried after a revision conflict. More than one conflict is rare.
const RACES_MAX: u32 = 5;

/// A delivery's event id and subscriber.
type Key = (Uuid, &'static str);

/// The buckets `inbox_<service>` and `dead_<service>`.
#[derive(Debug, Clone)]
pub(crate) struct KvInbox {
    broker: Arc<Broker>,
    context: Arc<ServiceContext>,
    entries: Bucket,
    letters: Letters,
    pub(super) pacing: KvPacing,
    /// The longest timeout of any subscriber. An older claim is abandoned.
    execution_max: Duration,
    local: Arc<Mutex<LocalState>>,
}

/// In-memory state in addition to the buckets.
#[derive(Debug, Default)]
struct LocalState {
    /// Claims of other processes.
    foreign_claims: RevisionAges<Key>,
    /// Effects that happened and could not be recorded yet: their handlers must not run again.
    unrecorded: HashMap<Key, Done>,
}

impl KvInbox {
    pub(crate) fn new(broker: Arc<Broker>, context: Arc<ServiceContext>, execution_max: Duration) -> Self {
        let bucket = |name| Bucket::new(Arc::clone(&broker), &bucket_name(name, context.name));
        let entries = bucket(INBOX).batched(Arc::clone(&context.clock));
        let letters = Letters::new(bucket(DEAD));
        let pacing = KvPacing::new(bucket(DEAD));
        Self { broker, context, entries, letters, pacing, execution_max, local: Arc::default() }
    }

    pub(crate) fn context(&self) -> &ServiceContext {
        &self.context
    }

    pub(crate) fn letters(&self) -> &Letters {
        &self.letters
    }

    /// Whether another process's claim has been unchanged for longer than an execution may take.
    fn lapsed(&self, key: Key, found: Option<&Found<Entry>>) -> bool {
        let mut memory = self.local();
        let Some(found) = found.filter(|found| self.is_foreign_claim(&found.value)) else {
            memory.foreign_claims.forget(&key);
            return false;
        };
        memory.foreign_claims.at(key, found.revision) >= self.execution_max
    }

    fn is_foreign_claim(&self, entry: &Entry) -> bool {
        entry.state == State::Claimed && entry.instance != self.context.instance
    }

    /// Reads, modifies and writes an entry, retrying on conflicts. `change` returns no entry if there is nothing to write.
    async fn change<T>(
        &self,
        key: &str,
        change: impl FnMut(Option<&Entry>) -> (Option<Entry>, T),
    ) -> Result<T, KvError> {
        self.change_from(self.entries.get(key).await?, key, change).await
    }

    /// Like [`Self::change`], starting from a known entry instead of reading it.
    async fn change_from<T>(
        &self,
        mut found: Option<Found<Entry>>,
        key: &str,
        mut change: impl FnMut(Option<&Entry>) -> (Option<Entry>, T),
    ) -> Result<T, KvError> {
        let mut races = 0;
        loop {
            let (entry, answer) = change(found.as_ref().map(|found| &found.value));
            let Some(entry) = entry else { return Ok(answer) };
            match self.write(key, &entry, found.map_or(0, |found| found.revision)).await {
                Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                written => return written.map(|_| answer),
            }
            found = self.entries.get(key).await?;
        }
    }

    /// Writes an entry. Only concluded entries expire, with the bucket's `max_age`.
    async fn write(&self, key: &str, entry: &Entry, revision: u64) -> Result<u64, KvError> {
        let lives = if entry.is_concluded() { Lifetime::OfBucket } else { Lifetime::Unlimited };
        match revision {
            0 => self.entries.create(key, entry, lives).await,
            revision => self.entries.update(key, entry, revision, lives).await,
        }
    }

    /// Writes the claim for running the handler, over the revision that was read; `None` on a conflict.
    ///
    /// An existing claim is rewritten too, to renew it: other processes take over a claim that is older than an execution may
    /// take, and after an outage it can be much older.
    async fn write_claim(&self, key: &str, claim: Entry, revision: u64) -> Result<Option<Found<Entry>>, KvError> {
        match self.write(key, &claim, revision).await {
            Ok(revision) => Ok(Some(Found { value: claim, revision })),
            Err(KvError::Conflict { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Claims the delivery, and returns the claim.
    async fn claim(&self, execution: &Execution<()>) -> Result<Result<Found<Entry>, ExecutionEnd>, KvError> {
        let event_id = execution.incoming.id();
        let subscriber = execution.name;
        let key = entry_key(event_id, subscriber);
        let waits_behind = self.letters.last_of_key(subscriber, execution.incoming.key()).await?;
        // A first delivery normally has no entry, so try the claim without reading first.
        let mut found = None;
        if execution.attempt > 1 || waits_behind.is_some() {
            found = self.entries.get::<Entry>(&key).await?;
        }
        for _ in 0..RACES_MAX {
            let claim =
                entry::claim(found.as_ref().map(|found| &found.value), execution.attempt, self.context.instance);
            match (claim, waits_behind) {
                (Claim::Duplicate, _) => return Ok(Err(ExecutionEnd::Settled(Verdict::Duplicate))),
                // A process died between writing the dead letter and marking the inbox entry.
                (_, Some(event)) if event == event_id => {
                    self.mark_dead_lettered(&key, execution.attempt).await?;
                    return Ok(Err(ExecutionEnd::Settled(Verdict::Duplicate)));
                }
                (_, Some(event)) => return Ok(Err(ExecutionEnd::Behind(event))),
                (Claim::Recount, None) => return Ok(Err(ExecutionEnd::Elsewhere)),
                (Claim::Write(entry), None) => {
                    match self.write_claim(&key, entry, found.map_or(0, |found| found.revision)).await? {
                        Some(claim) => return Ok(Ok(claim)),
                        None => found = self.entries.get(&key).await?,
                    }
                }
            }
        }
        Ok(Err(ExecutionEnd::Elsewhere))
    }

    fn failure(&self, attempt: u32, error: &str) -> FailedAttempt {
        FailedAttempt {
            attempt,
            at: self.context.clock.now(),
            error: error.to_owned(),
            stack: None,
            build: None,
            operation: None,
        }
    }

    fn local(&self) -> std::sync::MutexGuard<'_, LocalState> {
        // The maps are consistent between any two statements, so a poisoned lock is safe to use.
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inbox for KvInbox {
    type Context = Kv;
    /// The claim in the inbox already says which dead letter it is.
    type Letter = ();

    async fn begin(&self, next: Next, event_id: Uuid, subscriber: &'static str) -> Result<Begun, Outage> {
        if next == Next::First || self.local().unrecorded.contains_key(&(event_id, subscriber)) {
            return Ok(Begun::Attempt(1));
        }
        let key = entry_key(event_id, subscriber);
        for _ in 0..RACES_MAX {
            let found = self.entries.get::<Entry>(&key).await?;
            let lapsed = self.lapsed((event_id, subscriber), found.as_ref());
            match entry::begin(found.as_ref().map(|found| &found.value), next, self.context.instance, lapsed) {
                Begin::Go(attempt) => return Ok(Begun::Attempt(attempt)),
                Begin::Elsewhere => return Ok(Begun::Elsewhere),
                Begin::Write(entry) => match self.write(&key, &entry, found.map_or(0, |found| found.revision)).await {
                    Ok(_) => return Ok(Begun::Attempt(entry.attempt)),
                    Err(KvError::Conflict { .. }) => {}
                    Err(error) => return Err(error.into()),
                },
            }
        }
        Ok(Begun::Elsewhere)
    }

    async fn is_concluded(&self, event_id: Uuid, subscriber: &'static str) -> Result<bool, Outage> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        Ok(found.is_some_and(|found| found.value.is_concluded()))
    }

    async fn content(&self, event_id: Uuid, subscriber: &'static str) -> Result<Option<Content>, Outage> {
        match self.entry(event_id, subscriber).await?.and_then(|entry| entry.content) {
            Some(settled) => Ok(Some(settled)),
            None => Ok(self.letters.kept(event_id, subscriber).await?.map(|kept| kept.content())),
        }
    }

    async fn replace_unread(&self, subscriber: &str, readable: &Incoming) -> Result<(), Outage> {
        Ok(self.letters.release_unread(readable.id(), subscriber).await?)
    }

    async fn attempts(&self, event_id: Uuid, subscriber: &'static str) -> Result<Attempts, Outage> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        // Track the claim's age, so that an abandoned claim also lapses while its delivery waits for a permit.
        self.lapsed((event_id, subscriber), found.as_ref());
        let open = found.map(|found| found.value).filter(|entry| !entry.is_concluded());
        Ok(open.map_or_else(Attempts::default, |entry| Attempts {
            begun: entry.attempt,
            ended: entry.history.last().map_or(0, |failure| failure.attempt),
        }))
    }

    async fn record_failure(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        error: &str,
        stack: Option<&str>,
    ) -> Result<(), Outage> {
        let failure = FailedAttempt { stack: stack.map(str::to_owned), ..self.failure(attempt, error) };
        let instance = self.context.instance;
        let key = entry_key(event_id, subscriber);
        Ok(self.change(&key, |found| (entry::failed(found, &failure, instance), ())).await?)
    }

    async fn note_last(&self, event_id: Uuid, subscriber: &'static str, attempt: u32, why: &str) -> Result<(), Outage> {
        let failure = self.failure(attempt, why);
        let key = entry_key(event_id, subscriber);
        Ok(self.change(&key, |found| (entry::noted(found, &failure), ())).await?)
    }

    async fn dead_letter(&self, letter: &DeadLetter<'_>) -> Result<bool, Outage> {
        let key = entry_key(letter.event_id, letter.subscriber);
        let found = self.entries.get::<Entry>(&key).await?;
        if found.as_ref().is_some_and(|found| found.value.is_concluded()) {
            return Ok(false);
        }
        // Write the dead letter first: a delivery that is marked as dead-lettered is never examined again.
        let history = found.map(|found| found.value.history).unwrap_or_default();
        self.letters.insert(letter, history).await?;
        failpoints::hit("dead.after_insert_before_term");
        let is_marked = self.mark_dead_lettered(&key, letter.attempts).await?;
        if !is_marked {
            self.letters.remove_settled(letter).await?;
        }
        Ok(is_marked)
    }

    async fn run(self, execution: Execution<()>, handler: Box<dyn Prepared<Kv>>) -> ExecutionEnd {
        let key = (execution.incoming.id(), execution.name);
        let unrecorded = self.local().unrecorded.get(&key).cloned();
        if let Some(done) = unrecorded {
            return self.settle(&execution, done).await;
        }
        let claimed = match execution.letter {
            None => self.claim(&execution).await,
            Some(_) => self.claimed_before(&execution).await,
        };
        let claim = match claimed {
            Ok(Ok(claim)) => claim,
            Ok(Err(ended)) => return ended,
            Err(error) => return ExecutionEnd::Outage(error.to_string()),
        };
        failpoints::hit("consume.after_inbox_insert");
        let mut kv = Kv::new(Arc::clone(&self.broker), Arc::clone(&self.context));
        match handler.run(&mut kv).await {
            Ok(handled) => {
                failpoints::hit("consume.before_commit");
                self.settle(&execution, Done { handled, writes: kv.writes, claim }).await
            }
            Err(failure) => ExecutionEnd::Failed(failure),
        }
    }

    async fn pause(&self, subscriber: &str) -> Result<Option<Pause>, Outage> {
        Ok(self.pacing.pause(subscriber).await?)
    }

    async fn reserve_start(&self, subscriber: &str, rate: Rate, within: Duration) -> Result<Option<Duration>, Outage> {
        Ok(self.pacing.reserve_start(subscriber, rate, within).await?)
    }

    async fn read_position(&self) -> Result<Option<ReadPosition>, Outage> {
        Ok(read_position::load(self.letters.bucket()).await?)
    }

    async fn store_read_position(&self, position: ReadPosition) -> Result<(), Outage> {
        Ok(read_position::store(self.letters.bucket(), position).await?)
    }

    async fn unexpired_from(&self, first: u64) -> Result<u64, Outage> {
        Ok(read_position::unexpired_from(self.letters.bucket(), first).await?)
    }

    async fn probe(&self) -> Result<(), Outage> {
        // Neither entry exists; any response proves that the buckets are available.
        self.entries.get::<Entry>("probe").await?;
        self.letters.last_of_key("probe", "probe").await?;
        Ok(())
    }
}

impl From<KvError> for Outage {
    fn from(error: KvError) -> Self {
        Self(error.to_string())
    }
}

fn entry_key(event_id: Uuid, subscriber: &str) -> String {
    format!("{subscriber}.{event_id}")
}

/// A delivery that is to be run again.
#[derive(Debug, Clone, Copy)]
pub(in crate::store::kv) struct Requeued {
    pub(in crate::store::kv) subscriber: &'static str,
    /// The id under which the delivery was dead-lettered.
    pub(in crate::store::kv) event_id: Uuid,
    /// The id under which this build reads it.
    pub(in crate::store::kv) read_as: Uuid,
    /// The dead letter's attempt count.
    pub(in crate::store::kv) counted: u32,
    pub(in crate::store::kv) redrive: Redrive,
    /// A missing entry has yet to be written, and has not expired.
    pub(in crate::store::kv) awaits_mark: bool,
}

impl KvInbox {
    /// Claims the delivery, unless it is settled, another process has it, or `admits` defers this attempt number.
    pub(in crate::store::kv) async fn requeue(
        &self,
        delivery: Requeued,
        mut admits: impl FnMut(u32) -> bool,
    ) -> Result<Requeue, KvError> {
        let Requeued { subscriber, event_id, read_as, counted, redrive, awaits_mark } = delivery;
        if read_as != event_id {
            match self.state(event_id, subscriber).await? {
                None if awaits_mark => return Ok(Requeue::Elsewhere),
                Some(State::Settled) => return Ok(Requeue::Settled),
                _ => {}
            }
        }
        let key = entry_key(read_as, subscriber);
        for _ in 0..RACES_MAX {
            let found = self.entries.get::<Entry>(&key).await?;
            if awaits_mark && read_as == event_id && found.is_none() {
                return Ok(Requeue::Elsewhere);
            }
            let lapsed = self.lapsed((read_as, subscriber), found.as_ref());
            let value = found.as_ref().map(|found| &found.value);
            match entry::requeue(value, counted, self.context.instance, redrive, lapsed) {
                Requeue::Write(entry) => {
                    if !admits(entry.attempt) {
                        return Ok(Requeue::Elsewhere);
                    }
                    match self.write(&key, &entry, found.map_or(0, |found| found.revision)).await {
                        Ok(_) => return Ok(Requeue::Write(entry)),
                        Err(KvError::Conflict { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                // Do not remove the dead letter until the server is known to have the handler's writes.
                Requeue::Settled if self.is_unrecorded(read_as, subscriber) => return Ok(Requeue::Ours(counted + 1)),
                met => return Ok(met),
            }
        }
        Ok(Requeue::Elsewhere)
    }

    /// Marks a delivery as dead-lettered. Returns false if it is settled.
    pub(super) async fn mark_dead_lettered(&self, key: &str, attempt: u32) -> Result<bool, KvError> {
        let instance = self.context.instance;
        self.change(key, |found| match found {
            Some(entry) if entry.is_concluded() => (None, entry.state != State::Settled),
            _ => (Some(Entry::dead_lettered(attempt, instance)), true),
        })
        .await
    }

    /// Whether a handler may be running for this delivery's dead letter. `is_running_here` gives the answer for this process.
    pub(in crate::store::kv) async fn is_being_redriven(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        is_running_here: bool,
    ) -> Result<bool, KvError> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        let lapsed = self.lapsed((event_id, subscriber), found.as_ref());
        let claim = found.map(|found| found.value).filter(|entry| entry.is_redrive(entry.attempt));
        let is_ours_live = is_running_here || self.is_unrecorded(event_id, subscriber);
        Ok(claim.is_some_and(|claim| if self.is_foreign_claim(&claim) { !lapsed } else { is_ours_live }))
    }

    /// Releases the claim of a rerun. The delivery stays dead-lettered, with `counted` attempts.
    pub(in crate::store::kv) async fn release_claim(&self, run: &Rerun<'_, Self>, counted: u32) -> Result<(), KvError> {
        let instance = self.context.instance;
        self.change(&entry_key(run.read_as, run.subscriber.name()), |found| match found {
            Some(entry) if entry.is_redrive(run.attempt) => (Some(Entry::dead_lettered(counted, instance)), ()),
            _ => (None, ()),
        })
        .await
    }

    /// Also settles the id under which a delivery was dead-lettered, after it was settled under another id.
    pub(in crate::store::kv) async fn settle_as_well(&self, subscriber: &str, event_id: Uuid) -> Result<(), KvError> {
        let instance = self.context.instance;
        self.change(&entry_key(event_id, subscriber), |found| match found {
            Some(entry) if entry.state != State::Settled => (Some(Entry::settled(entry.attempt, instance, None)), ()),
            _ => (None, ()),
        })
        .await
    }

    /// Settles a delivery of an erased event, whether or not it has begun.
    pub(super) async fn settle_erased(&self, subscriber: &str, event_id: Uuid) -> Result<(), KvError> {
        let erased = Entry::settled(0, self.context.instance, Some("erased"));
        self.change(&entry_key(event_id, subscriber), |_| (Some(erased.clone()), ())).await
    }

    /// Returns a delivery's state; `None` if it has not begun or has expired.
    pub(in crate::store::kv) async fn state(&self, event_id: Uuid, subscriber: &str) -> Result<Option<State>, KvError> {
        Ok(self.entry(event_id, subscriber).await?.map(|entry| entry.state))
    }

    /// Reads a delivery's entry.
    pub(in crate::store::kv) async fn entry(&self, event_id: Uuid, subscriber: &str) -> Result<Option<Entry>, KvError> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        Ok(found.map(|found| found.value))
    }

    /// Reads the entries of many deliveries, omitting those that have none.
    pub(in crate::store::kv) async fn entries(
        &self,
        deliveries: Vec<(Uuid, String)>,
    ) -> Result<HashMap<(Uuid, String), Entry>, KvError> {
        let keys: HashMap<String, (Uuid, String)> =
            deliveries.into_iter().map(|delivery| (entry_key(delivery.0, &delivery.1), delivery)).collect();
        let found = self.entries.read_each::<Entry>(keys.keys().cloned().collect()).await?;
        Ok(found.into_iter().filter_map(|entry| Some((keys.get(&entry.key)?.clone(), entry.value))).collect())
    }

    /// Whether its effect has happened and could not be recorded yet.
    pub(in crate::store::kv) fn is_unrecorded(&self, event_id: Uuid, subscriber: &'static str) -> bool {
        self.local().unrecorded.contains_key(&(event_id, subscriber))
    }

    /// Renews the claim that was written before a dead letter's execution began.
    pub(super) async fn claimed_before(
        &self,
        execution: &Execution<()>,
    ) -> Result<Result<Found<Entry>, ExecutionEnd>, KvError> {
        let key = entry_key(execution.incoming.id(), execution.name);
        let is_ours = |entry: &Entry| entry.is_redrive(execution.attempt) && entry.instance == self.context.instance;
        Ok(match self.entries.get::<Entry>(&key).await? {
            Some(Found { value, revision }) if is_ours(&value) => {
                self.write_claim(&key, value, revision).await?.ok_or(ExecutionEnd::Elsewhere)
            }
            Some(found) if found.value.state == State::Settled => Err(ExecutionEnd::Settled(Verdict::Duplicate)),
            _ => Err(ExecutionEnd::Elsewhere),
        })
    }
}

/// The result and writes of a successful handler.
#[derive(Debug, Clone)]
pub(super) struct Done {
    pub(super) handled: Handled,
    pub(super) writes: Writes,
    /// Its claim, as it was written just before.
    pub(super) claim: Found<Entry>,
}

/// The outcome of recording an effect.
enum Recorded {
    Settled,
    /// There is a dead letter, which is a record of its own.
    DeadLettered,
    /// The server may have come back with an older store, and the handler has to run again.
    Lost,
}

impl KvInbox {
    /// Records the handler's result. The effect has happened, regardless of what was written to the entry meanwhile.
    pub(super) async fn settle(&self, execution: &Execution<()>, done: Done) -> ExecutionEnd {
        let key = (execution.incoming.id(), execution.name);
        let handled = done.handled;
        match self.record(execution, &done).await {
            Ok(recorded) => {
                self.local().unrecorded.remove(&key);
                match recorded {
                    Recorded::Settled => ExecutionEnd::Settled(handled.into()),
                    Recorded::DeadLettered => {
                        tracing::warn!(subscriber = key.1, event = %key.0, "handled after it was dead-lettered");
                        ExecutionEnd::Settled(Verdict::Duplicate)
                    }
                    Recorded::Lost => {
                        ExecutionEnd::Outage("the server may have come back without what the handler wrote".to_owned())
                    }
                }
            }
            Err(error) => {
                self.local().unrecorded.insert(key, done);
                ExecutionEnd::Outage(error.to_string())
            }
        }
    }

    async fn record(&self, execution: &Execution<()>, done: &Done) -> Result<Recorded, KvError> {
        let entry = entry_key(execution.incoming.id(), execution.name);
        // Check before settling, so that a crash leaves no settlement of lost writes, and after, since the server may fail in
        // between.
        if done.writes.are_held(&self.broker).await? {
            match self.write_settlement(execution, done, &entry).await? {
                Recorded::Settled if !done.writes.are_held(&self.broker).await? => {}
                recorded => return Ok(recorded),
            }
        }
        // Revert this process's settlement, even an earlier unacknowledged one. Another replica's belongs to its own execution.
        let is_ours = |entry: &Entry| entry.state == State::Settled && entry.instance == self.context.instance;
        self.change(&entry, |found| (found.is_some_and(is_ours).then(|| done.claim.value.clone()), Recorded::Lost))
            .await
    }

    async fn write_settlement(&self, execution: &Execution<()>, done: &Done, entry: &str) -> Result<Recorded, KvError> {
        let attempt = execution.attempt;
        let instance = self.context.instance;
        let no_effect = if let Handled::NoEffect(reason) = done.handled { Some(reason) } else { None };
        let settled =
            Entry { content: Some(execution.incoming.content()), ..Entry::settled(attempt, instance, no_effect) };
        self.change_from(Some(done.claim.clone()), entry, |found| match found {
            Some(entry) if entry.state == State::Settled => (None, Recorded::Settled),
            // The delivery was dead-lettered meanwhile, and stays so until it is rerun. Only the dead letter's own run settles
            // it.
            Some(entry) if entry.is_concluded() && execution.letter.is_none() => (None, Recorded::DeadLettered),
            _ => (Some(settled.clone().over(found)), Recorded::Settled),
        })
        .await
    }
}
