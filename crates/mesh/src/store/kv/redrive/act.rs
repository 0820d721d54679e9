//! Previews operations and runs them, one member after the other, recording each outcome.
//!
//! A replica has two tasks: one runs operations at their rate, and one releases parked deliveries. Neither reads the bucket's
//! entries while it is unchanged and nothing is known to be waiting.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use control::dead::{Details, Filter, LIMIT_MAX, Page, Preview, Summary};
use control::explain::Delivered;
use control::operation::{Action, Overview, Progress, StartRequest};
use control::rehearsal::{Rehearsal, Rehearsed};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::operation::{Member, Operation, Outcome, State};
use super::read;
use super::redriver::{End, KvRedriver, discarded_meanwhile};
use crate::base::clock::jittered;
use crate::delivery::dead_letter::plan::{Known, Plan};
use crate::delivery::{Delivery, Registry};
use crate::handler::kv::Kv;
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::{Entry, Redrive};
use crate::store::operation::{OperationError, validate};
use crate::store::{DeadLetterStore, Records};

/// How often a process renews its lease on an operation; well below [`LEASE`].
const RENEW: Duration = Duration::from_secs(3);

/// The retry delay when a dead letter is busy elsewhere or the bucket is unavailable.
const AGAIN: Duration = Duration::from_millis(500);

/// An operation that this process works on.
struct Work {
    held: StoredEntry<Operation>,
    written: Instant,
}

impl KvRedriver {
    /// Records a discard and runs it at once.
    pub(super) async fn discard_now(&self, order: &StartRequest) -> Result<Progress, OperationError> {
        let (operation, is_new) = self.operations.begin(order, Action::Discard, &self.delivery().context).await?;
        if !is_new {
            return Ok(operation.value.progress());
        }
        let done = self.work_on(operation, &CancellationToken::new()).await?;
        Ok(done.progress())
    }

    /// Runs an operation until it ends, this process stops, or another process takes it over. Returns its state at that point.
    pub(super) async fn work_on(
        &self,
        held: StoredEntry<Operation>,
        soft: &CancellationToken,
    ) -> Result<Operation, KvError> {
        let members = self.operations.members(&held.value).await?;
        let mut pace = pace(held.value.rate_per_second);
        let mut work = Work { held, written: Instant::now() };
        while self.is_ours(&work.held.value) {
            let Some(member) = members.get(work.held.value.done) else {
                let mut ended = work.held.value.clone();
                ended.end(State::Stopped, Some("what it was to be done to is forgotten".to_owned()), self.now());
                return Ok(self.operations.write(&work.held, ended).await?.value);
            };
            if work.held.value.action == Action::Redrive && soft.run_until_cancelled(pace.tick()).await.is_none() {
                return self.resign(work.held).await;
            }
            if work.written.elapsed() >= RENEW {
                self.renew(&mut work).await?;
                continue;
            }
            let place = work.held.value.done;
            match self.apply_to(member, &mut work).await {
                Ok(End::Outcome(outcome)) => self.conclude(&mut work, (place, member), &outcome, soft).await?,
                Ok(End::Again) => drop(soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await),
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, letter = member.id, "the bucket did not answer an operation");
                    soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
                }
            }
        }
        Ok(work.held.value)
    }

    fn is_ours(&self, operation: &Operation) -> bool {
        operation.is_running() && self.is_owned_here(operation)
    }

    fn is_owned_here(&self, operation: &Operation) -> bool {
        operation.owner == Some(self.delivery().context.instance)
    }

    pub(super) fn now(&self) -> envelope::Timestamp {
        self.delivery().context.clock.now()
    }

    /// Applies the operation to one member. A handler may outlast the lease, so the lease is renewed meanwhile.
    async fn apply_to(&self, member: &Member, work: &mut Work) -> Result<End, KvError> {
        let operation = work.held.value.clone();
        if operation.action == Action::Discard {
            return self.discard_one(member, &operation).await;
        }
        if self.letters().find(&member.name).await?.is_some_and(|letter| member.was_discarded_since(&letter)) {
            return Ok(discarded_meanwhile());
        }
        let redrive = Redrive::Operation(operation.operation_id);
        let mut running =
            std::pin::pin!(self.run_letter(&member.name, redrive, |letter| !member.was_discarded_since(letter)));
        loop {
            tokio::select! {
                end = &mut running => return end,
                () = tokio::time::sleep(RENEW) => {
                    // The handler runs to completion even if the renewal fails.
                    if let Err(error) = self.renew(work).await {
                        tracing::debug!(%error, "an operation could not be renewed");
                    }
                }
            }
        }
    }

    async fn renew(&self, work: &mut Work) -> Result<(), KvError> {
        let held = match self.operations.write(&work.held, work.held.value.clone()).await {
            Ok(held) => held,
            Err(KvError::Conflict { .. }) => self.read_again(&work.held).await?,
            Err(error) => return Err(error),
        };
        (work.held, work.written) = (held, Instant::now());
        Ok(())
    }

    /// Rereads the operation. If it is gone, returns the last known state without an owner.
    async fn read_again(&self, held: &StoredEntry<Operation>) -> Result<StoredEntry<Operation>, KvError> {
        let found = self.operations.find(held.value.operation_id).await?;
        let gone = || StoredEntry { value: held.value.owned_by(None), ..held.clone() };
        Ok(found.unwrap_or_else(gone))
    }

    /// Records a member's outcome exactly once, even if the result of the first write is unknown.
    async fn conclude(
        &self,
        work: &mut Work,
        (place, member): (usize, &Member),
        outcome: &Outcome,
        soft: &CancellationToken,
    ) -> Result<(), KvError> {
        // A process that takes the operation over determines this member's outcome on its own.
        while work.held.value.done == place && self.is_owned_here(&work.held.value) {
            let mut concluded = work.held.value.clone();
            concluded.conclude(member, outcome, self.now());
            match self.operations.write(&work.held, concluded).await {
                Ok(held) => {
                    (work.held, work.written) = (held, Instant::now());
                    return Ok(());
                }
                Err(KvError::Conflict { .. }) => {}
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, letter = member.id, "a dead letter's outcome could not be recorded yet");
                    soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
                }
            }
            match self.read_again(&work.held).await {
                Ok(held) => work.held = held,
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(_) => drop(soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await),
            }
        }
        Ok(())
    }

    /// Releases the operation, so that any replica can take it.
    async fn resign(&self, held: StoredEntry<Operation>) -> Result<Operation, KvError> {
        Ok(self.operations.write(&held, held.value.owned_by(None)).await?.value)
    }
}

fn pace(per_second: u16) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / u32::from(per_second.max(1)));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}

/// The maximum number of dead letters in one operation. Its set is stored as one bucket entry.
const MEMBERS_MAX: usize = 1_000;

impl KvRedriver {
    /// Finds the dead letters that match `filter`, adds those that must go with them, and stores the set under a token.
    pub(super) async fn plan(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        let mut letters = self.letters().all().await?;
        let is_picked = |letter: &StoredEntry<Letter>| filter.takes(&letter.candidate());
        let surplus = letters.iter().enumerate().filter(|(_, letter)| is_picked(letter)).nth(MEMBERS_MAX);
        let mut more = surplus.is_some();
        if let Some((index, _)) = surplus {
            letters.truncate(index);
        }
        let picked: HashSet<i64> = letters.iter().filter(|letter| is_picked(letter)).map(StoredEntry::id).collect();
        let missing = filter.ids.as_ref().map_or(0, |ids| ids.len().saturating_sub(picked.len()));
        let rows = self.known(&letters, &picked).await?;
        let mut plan = Plan::of(action, &rows, &self.subscribers());
        if plan.members.len() > MEMBERS_MAX {
            // The set lists each dead letter after its predecessors, so any prefix is valid.
            more = true;
            plan.members.truncate(MEMBERS_MAX);
            plan.included = plan.included.min(MEMBERS_MAX);
        }
        let by_id: HashMap<i64, &StoredEntry<Letter>> = letters.iter().map(|letter| (letter.id(), letter)).collect();
        let members: Vec<Member> =
            plan.members.iter().filter_map(|id| by_id.get(id)).map(|letter| Member::from(*letter)).collect();
        let token = if members.is_empty() {
            None
        } else {
            let token = self.delivery().context.clock.draw_id();
            self.operations.remember(token, action, members).await?;
            Some(token)
        };
        Ok(plan.preview(action, token, missing, more))
    }

    /// Returns the picked dead letters and all undiscarded ones of their keys, in stream order.
    async fn known(&self, letters: &[StoredEntry<Letter>], picked: &HashSet<i64>) -> Result<Vec<Known>, KvError> {
        let key = |letter: &StoredEntry<Letter>| (letter.value.subscriber.clone(), letter.value.partition_key.clone());
        let is_picked = |letter: &StoredEntry<Letter>| picked.contains(&letter.id());
        let keys: HashSet<(String, String)> = letters.iter().filter(|letter| is_picked(letter)).map(key).collect();
        let goes_with = |letter: &&StoredEntry<Letter>| {
            is_picked(letter) || (!letter.value.is_discarded() && keys.contains(&key(letter)))
        };
        let letters: Vec<&StoredEntry<Letter>> = letters.iter().filter(goes_with).collect();
        let delivery = |letter: &&StoredEntry<Letter>| (letter.value.event_id, letter.value.subscriber.clone());
        let entries = self.inbox().entries(letters.iter().map(delivery).collect()).await?;
        let known = |letter: &&StoredEntry<Letter>| {
            let Letter { subscriber, partition_key, state, reason, attempts, event_id, .. } = &letter.value;
            let entry: Option<&Entry> = entries.get(&(*event_id, subscriber.clone()));
            Known {
                id: letter.id(),
                subscriber: subscriber.clone(),
                key: partition_key.clone(),
                state: state.clone(),
                reason: reason.clone(),
                attempts: i32::try_from(*attempts).unwrap_or(i32::MAX),
                picked: is_picked(letter),
                remembered: entry.is_some(),
                settled: entry.is_some_and(|entry| entry.state == crate::store::kv::entry::State::Settled),
            }
        };
        Ok(letters.iter().map(known).collect())
    }
}

impl DeadLetterStore for KvRedriver {
    type Inbox = KvInbox;
    type Error = KvError;

    fn new(registry: Registry<Kv>, delivery: Delivery<KvInbox>) -> Arc<Self> {
        Self::over(registry, delivery)
    }

    fn registry(&self) -> &Registry<Kv> {
        &self.registry
    }

    fn records(&self) -> &KvInbox {
        self.inbox()
    }

    /// Refuses each dead letter and not the request, so that a rehearsal across services passes if there are none here.
    async fn rehearse(&self, filter: &Filter) -> Result<Rehearsal, OperationError> {
        let refused = |Summary { id, subscriber, .. }| {
            let detail = "without a database, its effects cannot be rolled back".to_owned();
            Rehearsed { id, subscriber, outcome: "refused".to_owned(), detail, events: Vec::new() }
        };
        let letters = self.list(filter, None, LIMIT_MAX).await?.letters.into_iter().rev().map(refused).collect();
        Ok(Rehearsal { letters, not_run: 0, left_out: 0 })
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

    async fn list(&self, filter: &Filter, cursor: Option<i64>, limit: u16) -> Result<Page, KvError> {
        read::list(self.inbox(), filter, cursor, limit).await
    }

    async fn show(&self, id: i64) -> Result<Option<Details>, KvError> {
        read::show(self.inbox(), id).await
    }

    async fn preview(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        self.plan(action, filter).await
    }

    async fn redrive(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        validate(request)?;
        let begun = self.operations.begin(request, Action::Redrive, &self.delivery().context).await;
        self.wake();
        begun.map(|(operation, _)| operation.value.progress())
    }

    /// If this process ends in the middle, another one finishes the operation.
    async fn discard(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        validate(request)?;
        self.memory().answering.insert(request.operation_id);
        let done = self.discard_now(request).await;
        self.memory().answering.remove(&request.operation_id);
        // The deliveries that were parked behind them can run now.
        self.wake();
        done
    }

    async fn operations(&self) -> Result<Vec<Overview>, KvError> {
        self.operations.list().await
    }

    async fn progress(&self, operation_id: Uuid) -> Result<Progress, OperationError> {
        let found = self.operations.find(operation_id).await?.ok_or(OperationError::Unknown(operation_id))?;
        Ok(found.value.progress())
    }

    async fn stop(&self, operation_id: Uuid, who: &str) -> Result<Progress, OperationError> {
        Ok(self.operations.stop(operation_id, who, &self.delivery().context).await?.progress())
    }
}

/// The polling interval for new work. Polling is needed because other replicas accept requests too.
const POLL: Duration = Duration::from_secs(1);

/// An operation that its owner has not written for this long can be taken over.
const LEASE: Duration = Duration::from_secs(10);

/// The state that one poll leaves for the next.
#[derive(Debug, Default)]
struct Seen {
    /// The bucket's last sequence before the last poll; `None` if that poll found work that can become due without a write.
    last_write: Option<u64>,
}

impl KvRedriver {
    /// Works on operations until `soft`.
    pub(crate) async fn follow_operations(self: Arc<Self>, soft: CancellationToken) {
        let mut seen = Seen::default();
        while !soft.is_cancelled() {
            let looked = self.look_for_operations(&mut seen, &soft).await;
            self.delivery().context.background.record("operations", looked);
            self.rest(&self.asked, &soft).await;
        }
    }

    /// Retries parked deliveries that are due, until `soft` is cancelled.
    pub(crate) async fn follow_releases(self: Arc<Self>, soft: CancellationToken) {
        let (mut seen, mut at_work) = (Seen::default(), JoinSet::new());
        while !soft.is_cancelled() {
            let looked = self.look_for_releases(&mut seen, &mut at_work, &soft).await;
            self.delivery().context.background.record("releases", looked);
            self.rest(&self.released, &soft).await;
        }
        // Each key finishes its in-flight dead letter.
        while at_work.join_next().await.is_some() {}
    }

    async fn rest(&self, woken: &Notify, soft: &CancellationToken) {
        tokio::select! {
            () = tokio::time::sleep(jittered(POLL, &*self.delivery().context.clock)) => {}
            () = woken.notified() => {}
            () = soft.cancelled() => {}
        }
    }

    async fn look_for_operations(&self, seen: &mut Seen, soft: &CancellationToken) -> Result<(), KvError> {
        let last_write = self.operations.last_write().await?;
        if seen.last_write.replace(last_write) == Some(last_write) {
            return Ok(());
        }
        seen.last_write = None;
        while let Some(operation) = self.take().await? {
            self.work_on(operation, soft).await?;
            if soft.is_cancelled() {
                return Ok(());
            }
        }
        if self.running().await?.is_empty() {
            seen.last_write = Some(last_write);
        }
        Ok(())
    }

    async fn look_for_releases(
        self: &Arc<Self>,
        seen: &mut Seen,
        at_work: &mut JoinSet<()>,
        soft: &CancellationToken,
    ) -> Result<(), KvError> {
        let last_write = self.operations.last_write().await?;
        if seen.last_write.take() == Some(last_write) {
            seen.last_write = Some(last_write);
            return Ok(());
        }
        if !self.release(at_work, soft).await? {
            seen.last_write = Some(last_write);
            self.memory().waiting.keep_only(|_| false);
        }
        Ok(())
    }

    /// Returns the running operations, oldest first, except those that a request in this process is running inline.
    pub(super) async fn running(&self) -> Result<Vec<StoredEntry<Operation>>, KvError> {
        let mut running = Vec::new();
        for id in self.operations.ids().await? {
            let is_of_interest = {
                let memory = self.memory();
                !memory.ended.contains(&id) && !memory.answering.contains(&id)
            };
            if !is_of_interest {
                continue;
            }
            match self.operations.find(id).await? {
                Some(operation) if operation.value.is_running() => running.push(operation),
                _ => drop(self.memory().ended.insert(id)),
            }
        }
        running.sort_unstable_by_key(|operation| (operation.value.requested_at, operation.value.operation_id));
        Ok(running)
    }

    /// Takes the oldest operation that has no live owner.
    async fn take(&self) -> Result<Option<StoredEntry<Operation>>, KvError> {
        let instance = self.delivery().context.instance;
        let running = self.running().await?;
        self.memory().foreign.keep_only(|id| running.iter().any(|operation| operation.value.operation_id == *id));
        for operation in running {
            let is_free = match operation.value.owner {
                None => true,
                Some(owner) if owner == instance => true,
                Some(_) => self.memory().foreign.at(operation.value.operation_id, operation.revision) >= LEASE,
            };
            if !is_free {
                continue;
            }
            match self.operations.write(&operation, operation.value.owned_by(Some(instance))).await {
                Ok(taken) => return Ok(Some(taken)),
                Err(KvError::Conflict { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}
