//! Deliveries of a service without a database: a claim, the handler, a settlement.

mod effect;
mod kept;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use uuid::Uuid;

use super::dead_letters::Letters;
use super::entry::{self, Begin, Claim, Entry, FailedAttempt, State};
use super::standing::Standing;
use super::{DEAD, INBOX};
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::delivery::content::Content;
use crate::delivery::dead_letter::DeadLetter;
use crate::delivery::{Attempts, Begun, Ended, Execution, Inbox, Next, Outage, Prepared, Verdict};
use crate::handler::kv::Kv;
use crate::nats::Broker;
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, bucket_name};
use effect::Done;

pub(super) use kept::Requeued;

/// Writes that are tried again because somebody else wrote first. More than one such meeting is rare.
const RACES_MAX: u32 = 5;

/// A delivery by its fact and its subscriber.
type Key = (Uuid, &'static str);

/// The buckets `inbox_<service>` and `dead_<service>`.
#[derive(Debug, Clone)]
pub(crate) struct KvInbox {
    broker: Arc<Broker>,
    context: Arc<ServiceContext>,
    entries: Bucket,
    letters: Letters,
    /// How long an execution may take, of whatever subscriber: a claim that stands longer was left behind.
    execution_max: Duration,
    memory: Arc<Mutex<Memory>>,
}

/// What this process knows beside the buckets.
#[derive(Debug, Default)]
struct Memory {
    /// Claims of other processes.
    foreign_claims: Standing<Key>,
    /// Effects that happened and could not be recorded yet: their handlers must not run again.
    unrecorded: HashMap<Key, Done>,
}

impl KvInbox {
    pub(crate) fn new(broker: Arc<Broker>, context: Arc<ServiceContext>, execution_max: Duration) -> Self {
        let bucket = |name| Bucket::new(Arc::clone(&broker), &bucket_name(name, context.name));
        let entries = bucket(INBOX).together(Arc::clone(&context.clock));
        let letters = Letters::new(bucket(DEAD));
        Self { broker, context, entries, letters, execution_max, memory: Arc::default() }
    }

    pub(crate) fn context(&self) -> &ServiceContext {
        &self.context
    }

    pub(crate) fn letters(&self) -> &Letters {
        &self.letters
    }

    /// Whether the claim of another process has stood for longer than an execution takes.
    fn lapsed(&self, key: Key, found: Option<&Found<Entry>>) -> bool {
        let mut memory = self.memory();
        let Some(found) = found.filter(|found| self.is_foreign_claim(&found.value)) else {
            memory.foreign_claims.forget(&key);
            return false;
        };
        memory.foreign_claims.at(key, found.revision) >= self.execution_max
    }

    fn is_foreign_claim(&self, entry: &Entry) -> bool {
        entry.state == State::Claimed && entry.instance != self.context.instance
    }

    /// Lets `change` replace the entry until nobody else was faster. It answers no entry when there is nothing to write.
    async fn change<T>(
        &self,
        key: &str,
        change: impl FnMut(Option<&Entry>) -> (Option<Entry>, T),
    ) -> Result<T, KvError> {
        self.change_from(self.entries.get(key).await?, key, change).await
    }

    /// The same without a look, beginning with what is known of the entry.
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

    /// What is concluded expires with the bucket's age; what is not must not.
    async fn write(&self, key: &str, entry: &Entry, revision: u64) -> Result<u64, KvError> {
        let lives = if entry.is_concluded() { Lifetime::OfBucket } else { Lifetime::Unlimited };
        match revision {
            0 => self.entries.create(key, entry, lives).await,
            revision => self.entries.update(key, entry, revision, lives).await,
        }
    }

    /// Writes the claim under which the handler is entered, over what was read; nothing when somebody else wrote first.
    ///
    /// Also one that is there already: others take a claim over that has stood for as long as an execution takes, and after an
    /// outage it has stood for much longer before this one begins.
    async fn stake(&self, key: &str, claim: Entry, revision: u64) -> Result<Option<Found<Entry>>, KvError> {
        match self.write(key, &claim, revision).await {
            Ok(revision) => Ok(Some(Found { value: claim, revision })),
            Err(KvError::Conflict { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Claims the delivery, and answers the claim.
    async fn claim(&self, execution: &Execution<()>) -> Result<Result<Found<Entry>, Ended>, KvError> {
        let (event_id, subscriber) = (execution.incoming.id(), execution.name);
        let key = entry_key(event_id, subscriber);
        let waits_behind = self.letters.last_of_key(subscriber, execution.incoming.key()).await?;
        // A first delivery finds nothing, so that its claim is tried before a look.
        let mut found = None;
        if execution.attempt > 1 || waits_behind.is_some() {
            found = self.entries.get::<Entry>(&key).await?;
        }
        for _ in 0..RACES_MAX {
            let claim =
                entry::claim(found.as_ref().map(|found| &found.value), execution.attempt, self.context.instance);
            match (claim, waits_behind) {
                (Claim::Duplicate, _) => return Ok(Err(Ended::Settled(Verdict::Duplicate))),
                // The process ended between the letter and its mark.
                (_, Some(event)) if event == event_id => {
                    self.mark_kept(&key, execution.attempt).await?;
                    return Ok(Err(Ended::Settled(Verdict::Duplicate)));
                }
                (_, Some(event)) => return Ok(Err(Ended::Behind(event))),
                (Claim::Recount, None) => return Ok(Err(Ended::Elsewhere)),
                (Claim::Write(entry), None) => {
                    match self.stake(&key, entry, found.map_or(0, |found| found.revision)).await? {
                        Some(claim) => return Ok(Ok(claim)),
                        None => found = self.entries.get(&key).await?,
                    }
                }
            }
        }
        Ok(Err(Ended::Elsewhere))
    }

    fn failure(&self, attempt: u32, error: &str) -> FailedAttempt {
        FailedAttempt { attempt, at: self.context.clock.now(), error: error.to_owned(), build: None, operation: None }
    }

    fn memory(&self) -> std::sync::MutexGuard<'_, Memory> {
        // The maps are whole between any two statements, so a panic elsewhere does not spoil them.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inbox for KvInbox {
    type Context = Kv;
    /// The claim in the inbox already says which dead letter it is.
    type Letter = ();

    async fn begin(&self, next: Next, event_id: Uuid, subscriber: &'static str) -> Result<Begun, Outage> {
        if next == Next::First || self.memory().unrecorded.contains_key(&(event_id, subscriber)) {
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
        Ok(self.entry(event_id, subscriber).await?.and_then(|entry| entry.content))
    }

    async fn attempts(&self, event_id: Uuid, subscriber: &'static str) -> Result<Attempts, Outage> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        // A claim that was left behind runs out also while its delivery waits for a turn.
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
    ) -> Result<(), Outage> {
        let (failure, instance) = (self.failure(attempt, error), self.context.instance);
        let key = entry_key(event_id, subscriber);
        Ok(self.change(&key, |found| (entry::failed(found, &failure, instance), ())).await?)
    }

    async fn note_last(&self, event_id: Uuid, subscriber: &'static str, attempt: u32, why: &str) -> Result<(), Outage> {
        let failure = self.failure(attempt, why);
        let key = entry_key(event_id, subscriber);
        Ok(self.change(&key, |found| (entry::noted(found, &failure), ())).await?)
    }

    async fn keep(&self, letter: &DeadLetter<'_>) -> Result<bool, Outage> {
        let key = entry_key(letter.event_id, letter.subscriber);
        let found = self.entries.get::<Entry>(&key).await?;
        if found.as_ref().is_some_and(|found| found.value.is_concluded()) {
            return Ok(false);
        }
        // The letter comes first: what is marked as kept is never looked at again.
        let history = found.map(|found| found.value.history).unwrap_or_default();
        self.letters.keep(letter, history).await?;
        failpoints::hit("dead.after_insert_before_term");
        let kept = self.mark_kept(&key, letter.attempts).await?;
        if !kept {
            self.letters.take_back(letter).await?;
        }
        Ok(kept)
    }

    async fn run(self, execution: Execution<()>, handler: Box<dyn Prepared<Kv>>) -> Ended {
        let key = (execution.incoming.id(), execution.name);
        let unrecorded = self.memory().unrecorded.get(&key).cloned();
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
            Err(error) => return Ended::Outage(error.to_string()),
        };
        failpoints::hit("consume.after_inbox_insert");
        let mut kv = Kv::new(Arc::clone(&self.broker), Arc::clone(&self.context));
        match handler.run(&mut kv).await {
            Ok(handled) => {
                failpoints::hit("consume.before_commit");
                self.settle(&execution, Done { handled, writes: kv.writes, claim }).await
            }
            Err(failure) => Ended::Failed(failure),
        }
    }

    async fn probe(&self) -> Result<(), Outage> {
        // Neither is there; that it is told is the answer.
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
