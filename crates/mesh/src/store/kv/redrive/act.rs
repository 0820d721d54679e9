//! Previews operations and runs them, one member after the other, recording each outcome.
//!
//! A replica has two tasks: one follows operations at their rate, and one releases parked deliveries. Neither reads the bucket
//! while nobody has written to it and nothing is known to wait.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use control::dead::{Details, Filter, Page, Preview};
use control::explain::Delivered;
use control::operation::{Action, Overview, Progress, StartRequest};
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
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::Letter;
use crate::store::kv::entry::{Entry, Redrive};
use crate::store::operation::{OperationError, validate};
use crate::store::{DeadLetterStore, Records};

/// How often a process says that it still works on an operation; well within the time after which another takes over.
const RENEW: Duration = Duration::from_secs(3);

/// The wait before a letter that somebody else has in work is looked at again, or a bucket that did not answer.
const AGAIN: Duration = Duration::from_millis(500);

/// An operation that this process works on.
struct Work {
    held: Placed<Operation>,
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

    /// Works on an operation to its end, to ours, or until another process has it; how it stands then.
    pub(super) async fn work_on(
        &self,
        held: Placed<Operation>,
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
            match self.do_to(member, &mut work).await {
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

    /// Does it to one member. A handler may take longer than others wait, so the operation is renewed meanwhile.
    async fn do_to(&self, member: &Member, work: &mut Work) -> Result<End, KvError> {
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
                    // Whatever it says: the letter goes on to its end.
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

    /// The operation as it is now; one that is gone is as it was, and nobody's.
    async fn read_again(&self, held: &Placed<Operation>) -> Result<Placed<Operation>, KvError> {
        let found = self.operations.find(held.value.operation_id).await?;
        let gone = || Placed { value: held.value.owned_by(None), ..held.clone() };
        Ok(found.unwrap_or_else(gone))
    }

    /// Writes down what became of a member: once, even when nobody knows whether the first write arrived.
    async fn conclude(
        &self,
        work: &mut Work,
        (place, member): (usize, &Member),
        outcome: &Outcome,
        soft: &CancellationToken,
    ) -> Result<(), KvError> {
        // Another process that took the operation over finds what became of the letter by itself.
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
                    tracing::warn!(%error, letter = member.id, "what became of a letter could not be written down yet");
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

    /// Leaves it to whoever asks next.
    async fn resign(&self, held: Placed<Operation>) -> Result<Operation, KvError> {
        Ok(self.operations.write(&held, held.value.owned_by(None)).await?.value)
    }
}

fn pace(per_second: u16) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / u32::from(per_second.max(1)));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}

/// Letters that one operation takes at most: its set is one entry of the bucket.
const MEMBERS_MAX: usize = 1_000;

impl KvRedriver {
    /// Finds what agrees with `filter`, adds what has to go with it, and remembers the set under a token.
    pub(super) async fn plan(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        let mut letters = self.letters().all().await?;
        let is_picked = |letter: &Placed<Letter>| filter.takes(&letter.candidate());
        let surplus = letters.iter().enumerate().filter(|(_, letter)| is_picked(letter)).nth(MEMBERS_MAX);
        let mut more = surplus.is_some();
        if let Some((index, _)) = surplus {
            letters.truncate(index);
        }
        let picked: HashSet<i64> = letters.iter().filter(|letter| is_picked(letter)).map(Placed::id).collect();
        let missing = filter.ids.as_ref().map_or(0, |ids| ids.len().saturating_sub(picked.len()));
        let rows = self.known(&letters, &picked).await?;
        let mut plan = Plan::of(action, &rows, &self.subscribers());
        if plan.members.len() > MEMBERS_MAX {
            // What is before a letter is before it in the set, too: any beginning of it can be done.
            more = true;
            plan.members.truncate(MEMBERS_MAX);
            plan.included = plan.included.min(MEMBERS_MAX);
        }
        let by_id: HashMap<i64, &Placed<Letter>> = letters.iter().map(|letter| (letter.id(), letter)).collect();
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

    /// The letters that were picked and all others of their keys that wait, in the order of the stream.
    async fn known(&self, letters: &[Placed<Letter>], picked: &HashSet<i64>) -> Result<Vec<Known>, KvError> {
        let key = |letter: &Placed<Letter>| (letter.value.subscriber.clone(), letter.value.partition_key.clone());
        let is_picked = |letter: &Placed<Letter>| picked.contains(&letter.id());
        let keys: HashSet<(String, String)> = letters.iter().filter(|letter| is_picked(letter)).map(key).collect();
        let goes_with = |letter: &&Placed<Letter>| {
            is_picked(letter) || (!letter.value.is_discarded() && keys.contains(&key(letter)))
        };
        let letters: Vec<&Placed<Letter>> = letters.iter().filter(goes_with).collect();
        let delivery = |letter: &&Placed<Letter>| (letter.value.event_id, letter.value.subscriber.clone());
        let entries = self.inbox().entries(letters.iter().map(delivery).collect()).await?;
        let known = |letter: &&Placed<Letter>| {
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

/// How often it is looked whether there is something to do: other replicas take requests, too.
const POLL: Duration = Duration::from_secs(1);

/// An operation that its process has not written to for so long has none any more.
const LEASE: Duration = Duration::from_secs(10);

/// What the next look goes by.
#[derive(Debug, Default)]
struct Seen {
    /// The last write to the bucket before the last look; none if that found something that may go on without a write.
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

    /// Lets go what is free until `soft`.
    pub(crate) async fn follow_releases(self: Arc<Self>, soft: CancellationToken) {
        let (mut seen, mut at_work) = (Seen::default(), JoinSet::new());
        while !soft.is_cancelled() {
            let looked = self.look_for_releases(&mut seen, &mut at_work, &soft).await;
            self.delivery().context.background.record("releases", looked);
            self.rest(&self.released, &soft).await;
        }
        // Each key ends with the letter that it has in hand.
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

    /// The operations that run and that nobody does while they answer, the oldest first.
    pub(super) async fn running(&self) -> Result<Vec<Placed<Operation>>, KvError> {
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

    /// Takes the oldest operation that nobody works on.
    async fn take(&self) -> Result<Option<Placed<Operation>>, KvError> {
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
