//! Starts delivery tasks as [`Sharing`] decides, and acknowledges or requeues their messages when they end.

use std::collections::HashMap;
use std::sync::Arc;

use ordering::Message;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Consumer;
use super::backlog;
use super::message::{KeepAlive, Pending};
use super::work::{Answer, work, work_batch, work_calls};
use crate::base::connections::BATCHES;
use crate::base::failpoints;
use crate::base::sharing::{Run, Sample, Sharing};
use crate::delivery::{Delivery, Inbox};

/// The maximum number of messages in one transaction.
const BATCH_MAX: usize = 256;

/// Messages of different keys.
type Messages<Context> = Vec<Pending<Context>>;

/// Running deliveries.
pub(super) struct Workers<Context> {
    tasks: JoinSet<Finished<Context>>,
    /// Each task's keys and messages, so that the messages can be kept alive and the lanes freed.
    work: HashMap<Id, Vec<(String, KeepAlive)>>,
    most: usize,
    /// The tasks that count as workers. Those that make outside calls or park backlogs do not.
    runs: HashMap<Id, Run>,
    sharing: Sharing,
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
    /// The task made the outside calls of its message.
    has_called: bool,
    /// Whether a message may have run before, as is common after a restart or a takeover.
    has_redelivery: bool,
}

impl<Context> Done<Context> {
    /// `None` if an outage or a lone failure has distorted the times. A redelivery does so too: it leaves its batch unsettled, which
    /// would look like contention, and as a duplicate it skips the handler.
    fn sample(&self) -> Option<Sample> {
        let handlers: Vec<_> = self.messages.iter().map(|pending| pending.incoming.handler_time.take()).collect();
        let settled = self.answers.iter().filter(|answer| **answer == Answer::Acknowledge).count();
        let is_distorted = self.has_redelivery || self.answers.contains(&Answer::Outage);
        (!is_distorted && (handlers.len() > 1 || settled == 1)).then_some(Sample { handlers, settled })
    }
}

/// How a task ended.
type TaskEnd<Context> = Result<(Id, Finished<Context>), JoinError>;

impl<Context: 'static> Workers<Context> {
    /// Creates a set of at most `most` concurrent workers. Unless a subscriber `shares` transactions, each takes one message.
    pub(super) fn new(most: usize, shares: bool) -> Self {
        let sharing = Sharing::new(if shares { BATCH_MAX } else { 1 });
        Self { tasks: JoinSet::new(), work: HashMap::new(), most, runs: HashMap::new(), sharing, lingers_until: None }
    }

    /// Waits for the next worker to finish. `None` if none is running.
    pub(super) async fn next(&mut self) -> Option<TaskEnd<Context>> {
        self.tasks.join_next_with_id().await
    }

    /// The messages that workers are handling.
    pub(super) fn in_work(&self) -> impl Iterator<Item = &KeepAlive> + Clone {
        self.work.values().flatten().map(|(_, message)| message)
    }

    /// Whether a message could start, if it had a connection.
    pub(super) fn has_free_worker(&self) -> bool {
        self.runs.len() < self.most
    }

    /// When the next worker becomes overdue, so that other messages stop waiting for it.
    pub(super) fn overdue_at(&self, now: Instant) -> Option<Instant> {
        self.sharing.overdue_at(now)
    }

    /// Until when to start no worker for the `ready` messages, if they begin a burst.
    pub(super) fn linger(&mut self, ready: usize, now: Instant) -> Option<Instant> {
        self.lingers_until = match (1..self.sharing.enough()).contains(&ready) && self.runs.is_empty() {
            true => self.lingers_until.or_else(|| self.sharing.lingers_until(now)).filter(|until| now < *until),
            false => None,
        };
        self.lingers_until
    }

    fn start<I: Inbox<Context = Context>>(&mut self, delivery: Delivery<I>, messages: Messages<Context>) {
        let work = work_of(&messages);
        let holder = match &messages[..] {
            [single] => single.connection_holder(),
            several => several.iter().find_map(Pending::connection_holder).map(|_| BATCHES),
        };
        let connection = holder.map(|holder| delivery.context.connections.occupy(holder));
        let task = self.tasks.spawn(async move {
            let _connection = connection;
            deliver(delivery, messages).await
        });
        self.runs.insert(task.id(), self.sharing.began(work.len(), Instant::now()));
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
            let answers = vec![work_calls(&delivery, &mut pending, answer).await];
            Finished::Delivered(Done { messages: vec![pending], answers, has_called: true, has_redelivery: false })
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
    fn ended(&mut self, id: Id, sample: Option<Sample>) -> Vec<(String, KeepAlive)> {
        if let Some(run) = self.runs.remove(&id) {
            self.sharing.ended(run, sample, Instant::now());
        }
        self.work.remove(&id).unwrap_or_default()
    }
}

fn work_of<'a, Context: 'a>(messages: impl IntoIterator<Item = &'a Pending<Context>>) -> Vec<(String, KeepAlive)> {
    messages.into_iter().map(|pending| (pending.key().to_owned(), pending.keep_alive())).collect()
}

async fn deliver<I: Inbox>(delivery: Delivery<I>, mut messages: Messages<I::Context>) -> Finished<I::Context> {
    let has_redelivery = messages.iter().any(Pending::may_have_run);
    let answers = match &mut messages[..] {
        [single] => vec![work(&delivery, single).await],
        several => work_batch(&delivery, several).await,
    };
    Finished::Delivered(Done { messages, answers, has_called: false, has_redelivery })
}

impl<I: Inbox> Consumer<I> {
    pub(super) fn start_workers(&mut self) {
        let Some(declared) = self.declarations.current() else { return };
        while self.gate.is_open() && self.gaps.may_start() && self.delivery.context.history.is_verified() {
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
                self.workers.start(self.delivery.clone(), messages);
            }
        }
    }

    /// Takes the messages for one more worker. Empty if there is no work to start or no free worker.
    fn next_messages(&mut self) -> Messages<I::Context> {
        if !self.workers.has_free_worker() {
            return Vec::new();
        }
        let room = self.delivery.context.connections.room(self.workers.most - self.workers.runs.len());
        let has_room = |pending: &Pending<_>| pending.connection_holder().is_none_or(|holder| room.is_for(holder));
        if let Some(alone) = self.lanes.start_alone_if(has_room) {
            return vec![alone];
        }
        let size = self.workers.sharing.start(self.lanes.ready(), Instant::now());
        std::iter::from_fn(|| self.lanes.start_if(has_room)).take(size).collect()
    }

    /// Acknowledges or requeues a finished worker's messages, and frees their lanes.
    pub(super) async fn finish_worker(&mut self, ended: TaskEnd<I::Context>, soft: &CancellationToken) {
        match ended {
            Ok((id, Finished::Parked(backlogs, are_stored))) => {
                self.workers.ended(id, None);
                for backlog in backlogs {
                    if are_stored {
                        self.settle(backlog, soft).await;
                    } else {
                        self.lanes.restore(backlog);
                    }
                }
            }
            Ok((id, Finished::Delivered(done))) => {
                self.workers.ended(id, done.sample());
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
                for (key, message) in self.workers.ended(error.id(), None) {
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
                    let gate = Arc::clone(&self.gate);
                    let soft = soft.clone();
                    let inbox = self.delivery.inbox.clone();
                    let registry = self.registry.clone();
                    let clock = Arc::clone(&self.delivery.context.clock);
                    tokio::spawn(async move { gate.probe(&inbox, &registry, &clock, &soft).await });
                }
            }
        }
    }
}
