//! Starts delivery tasks as [`Sharing`](super::batching::Sharing) decides, and acknowledges or requeues their messages when
//! they end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ordering::Message;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Consumer;
use super::backlog;
use super::batching::{Load, Sample, Start};
use super::message::{KeepAlive, Pending};
use super::work::{Answer, work, work_batch, work_calls};
use crate::base::failpoints;
use crate::base::surge::Surge;
use crate::delivery::{Delivery, Inbox};

/// Messages of different keys.
type Messages<Context> = Vec<Pending<Context>>;

/// Running deliveries.
pub(super) struct Workers<Context> {
    tasks: JoinSet<Finished<Context>>,
    /// Each task's keys and messages, so that the messages can be kept alive and the lanes freed.
    work: HashMap<Id, Vec<(String, KeepAlive)>>,
    /// The number of tasks that run a batch.
    groups: usize,
    most: usize,
    /// When each task is overdue, and whether another has run beside it. Tasks that make outside calls are not among them.
    timing: HashMap<Id, (Instant, bool)>,
    surge: Surge,
    /// Until when the first messages of a burst wait for the rest.
    lingers_until: Option<Instant>,
}

/// The result of a task.
pub(super) enum Finished<Context> {
    Delivered(Done<Context>),
    /// The backlogs of some keys, and whether they are stored.
    Parked(Vec<Vec<Pending<Context>>>, bool),
}

/// The result of a worker.
pub(super) struct Done<Context> {
    messages: Messages<Context>,
    answers: Vec<Answer>,
    begun: Instant,
    /// The task made the outside calls of its message.
    has_called: bool,
    /// See [`Sample::has_redelivery`].
    has_redelivery: bool,
}

/// How a task ended.
type Ended<Context> = Result<(Id, Finished<Context>), JoinError>;

impl<Context: 'static> Workers<Context> {
    /// Creates a set of at most `most` concurrent workers.
    pub(super) fn new(most: usize) -> Self {
        let (tasks, surge) = (JoinSet::new(), Surge::default());
        Self { tasks, work: HashMap::new(), groups: 0, most, timing: HashMap::new(), surge, lingers_until: None }
    }

    /// Waits for the next worker to finish. `None` if none is running.
    pub(super) async fn next(&mut self) -> Option<Ended<Context>> {
        self.tasks.join_next_with_id().await
    }

    /// The messages that workers are handling.
    pub(super) fn in_work(&self) -> impl Iterator<Item = &KeepAlive> + Clone {
        self.work.values().flatten().map(|(_, message)| message)
    }

    /// When the first of the running tasks is overdue.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.timing.values().map(|(at, _)| *at).min()
    }

    /// Until when to start no worker for the `ready` messages, if they begin a burst.
    pub(super) fn linger(&mut self, ready: usize, now: Instant) -> Option<Instant> {
        self.lingers_until = match ready > 0 && self.timing.is_empty() {
            true => self.lingers_until.or_else(|| self.surge.start_at(ready, now)).filter(|until| now < *until),
            false => None,
        };
        self.lingers_until
    }

    fn start<I: Inbox<Context = Context>>(
        &mut self,
        delivery: Delivery<I>,
        messages: Messages<Context>,
        patience: Duration,
    ) {
        let work = work_of(&messages);
        self.groups += usize::from(work.len() > 1);
        self.surge.batch_began(work.len(), Instant::now());
        let task = self.tasks.spawn(deliver(delivery, messages));
        self.timing.values_mut().for_each(|(_, was_concurrent)| *was_concurrent = true);
        self.timing.insert(task.id(), (Instant::now() + patience, !self.timing.is_empty()));
        self.work.insert(task.id(), work);
    }

    /// Makes a message's outside calls in a task that does not count as a worker: it holds no connection while it waits for a
    /// permit or for the other system, and each subscriber has its own limit.
    fn start_calls<I: Inbox<Context = Context>>(
        &mut self,
        delivery: Delivery<I>,
        mut pending: Pending<Context>,
        answer: Answer,
    ) {
        let work = work_of([&pending]);
        let task = self.tasks.spawn(async move {
            let begun = Instant::now();
            let answers = vec![work_calls(&delivery, &mut pending, answer).await];
            Finished::Delivered(Done {
                messages: vec![pending],
                answers,
                begun,
                has_called: true,
                has_redelivery: false,
            })
        });
        self.work.insert(task.id(), work);
    }

    /// Parks backlogs in a task that does not count as a worker, so that it need not wait for the handlers that are too slow.
    fn start_parking<I: Inbox<Context = Context>>(
        &mut self,
        delivery: Delivery<I>,
        backlogs: Vec<Vec<Pending<Context>>>,
    ) {
        let work = work_of(backlogs.iter().flatten());
        let task = self.tasks.spawn(async move {
            let are_stored = backlog::park(&delivery, &backlogs).await;
            Finished::Parked(backlogs, are_stored)
        });
        self.work.insert(task.id(), work);
    }

    /// Removes a finished task and returns its lanes.
    fn ended(&mut self, id: Id) -> Vec<(String, KeepAlive)> {
        let was_worker = self.timing.remove(&id).is_some();
        let work = self.work.remove(&id).unwrap_or_default();
        self.groups -= usize::from(was_worker && work.len() > 1);
        work
    }
}

fn work_of<'a, Context: 'a>(messages: impl IntoIterator<Item = &'a Pending<Context>>) -> Vec<(String, KeepAlive)> {
    messages.into_iter().map(|pending| (pending.key().to_owned(), pending.keep_alive())).collect()
}

async fn deliver<I: Inbox>(delivery: Delivery<I>, mut messages: Messages<I::Context>) -> Finished<I::Context> {
    let begun = Instant::now();
    let has_redelivery = messages.iter().any(Pending::may_have_run);
    let answers = match &mut messages[..] {
        [single] => vec![work(&delivery, single).await],
        several => work_batch(&delivery, several).await,
    };
    Finished::Delivered(Done { messages, answers, begun, has_called: false, has_redelivery })
}

impl<I: Inbox> Consumer<I> {
    pub(super) fn start_workers(&mut self) {
        let Some(declared) = self.declarations.current() else { return };
        while self.gate.is_open() && self.delivery.context.history.is_verified() {
            let mut backlogs = self.lanes.start_parking(|pending| pending.may_queue(&self.delivery));
            backlogs.iter_mut().flatten().for_each(|pending| pending.add_absent(&declared.absent));
            if !backlogs.is_empty() {
                self.workers.start_parking(self.delivery.clone(), backlogs);
            }
            let mut messages = self.next_messages();
            if messages.is_empty() {
                return;
            }
            messages.iter_mut().for_each(|pending| pending.add_absent(&declared.absent));
            for only_calls in messages.extract_if(.., |it| !it.open.is_empty() && it.open_calls() == it.open.len()) {
                self.workers.start_calls(self.delivery.clone(), only_calls, Answer::Acknowledge);
            }
            if !messages.is_empty() {
                let patience = self.sharing.patience(messages.len());
                self.workers.start(self.delivery.clone(), messages, patience);
            }
        }
    }

    /// Takes the messages for one more worker. Empty if there is no work to start or no free worker.
    fn next_messages(&mut self) -> Messages<I::Context> {
        let running = self.workers.timing.len();
        if running >= self.workers.most {
            return Vec::new();
        }
        if let Some(alone) = self.lanes.start_alone() {
            return vec![alone];
        }
        let (lanes, groups, workers) = (&mut self.lanes, self.workers.groups, self.workers.most);
        let is_overdue = self.workers.overdue_at().is_some_and(|at| at <= Instant::now());
        match self.sharing.start(Load { ready: lanes.ready(), singles: running - groups, groups, is_overdue, workers })
        {
            Start::Wait => Vec::new(),
            Start::Single => lanes.start().into_iter().collect(),
            Start::Shared(messages) => std::iter::from_fn(|| lanes.start()).take(messages).collect(),
        }
    }

    /// Acknowledges or requeues a finished worker's messages, and frees their lanes.
    pub(super) async fn finish_worker(&mut self, ended: Ended<I::Context>, soft: &CancellationToken) {
        match ended {
            Ok((id, Finished::Parked(backlogs, are_stored))) => {
                self.workers.ended(id);
                for backlog in backlogs {
                    if are_stored {
                        self.settle(backlog, soft).await;
                    } else {
                        self.lanes.restore(backlog);
                    }
                }
            }
            Ok((id, Finished::Delivered(done))) => {
                self.measure(&done, self.workers.timing.get(&id).is_some_and(|(_, was_concurrent)| *was_concurrent));
                self.workers.ended(id);
                for (pending, answer) in done.messages.into_iter().zip(done.answers) {
                    let has_run_all = matches!(answer, Answer::Acknowledge | Answer::Again(_));
                    if has_run_all && !done.has_called && pending.open_calls() > 0 {
                        self.workers.start_calls(self.delivery.clone(), pending, answer);
                    } else {
                        self.conclude(pending, answer, soft).await;
                    }
                }
            }
            Err(error) => {
                // Nothing was acknowledged, so the broker redelivers the messages.
                tracing::error!(%error, "a delivery worker ended unexpectedly");
                for (key, message) in self.workers.ended(error.id()) {
                    self.lanes.settled(&key);
                    if let Some(replica) = &mut self.replica {
                        replica.share.lost(message.position);
                    }
                }
            }
        }
    }

    /// Acknowledges all settled messages.
    pub(super) async fn send_acks(&mut self) {
        for settled in self.acks.take() {
            settled.acknowledge().await;
            failpoints::hit("consume.after_ack");
        }
    }

    /// Feeds a worker's duration into the batching decision, unless an outage, an outside call or a lone failure distorted it.
    fn measure(&mut self, done: &Done<I::Context>, was_concurrent: bool) {
        let settled = done.answers.iter().filter(|answer| **answer == Answer::Acknowledge).count();
        let messages = done.answers.len();
        if !done.has_called && !done.answers.contains(&Answer::Outage) && (messages > 1 || settled == 1) {
            let (took, has_redelivery) = (done.begun.elapsed(), done.has_redelivery);
            self.sharing.measured(Sample { messages, settled, took, was_concurrent, has_redelivery });
        }
    }

    /// Acknowledges the messages that were running in one lane, and frees it.
    async fn settle(&mut self, messages: Vec<Pending<I::Context>>, soft: &CancellationToken) {
        if let Some(first) = messages.first() {
            self.lanes.settled(first.key());
        }
        messages.into_iter().for_each(|pending| self.acks.push(pending, Instant::now()));
        if soft.is_cancelled() {
            self.send_acks().await;
        }
    }

    async fn conclude(&mut self, pending: Pending<I::Context>, answer: Answer, soft: &CancellationToken) {
        match answer {
            Answer::Acknowledge => self.settle(vec![pending], soft).await,
            Answer::Alone => self.lanes.retry_alone(pending),
            Answer::Again(after) => self.lanes.retry(pending, (Instant::now() + after).into_std()),
            Answer::Outage => {
                self.lanes.restore(vec![pending]);
                if self.gate.close() {
                    let (gate, soft) = (Arc::clone(&self.gate), soft.clone());
                    let (inbox, registry) = (self.delivery.inbox.clone(), self.registry.clone());
                    let clock = Arc::clone(&self.delivery.context.clock);
                    tokio::spawn(async move { gate.probe(&inbox, &registry, &clock, &soft).await });
                }
            }
        }
    }
}
