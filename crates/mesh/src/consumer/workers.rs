//! Starts delivery tasks as [`Sharing`](super::batching::Sharing) decides, and acknowledges or requeues their messages when
//! they end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Consumer;
use super::batching::{Load, Sample, Start};
use super::message::{KeepAlive, Pending};
use super::work::{Answer, work, work_batch, work_calls};
use crate::base::failpoints;
use crate::delivery::{Delivery, Inbox};

/// Messages of different keys, each with its key.
type Messages<Context> = Vec<(String, Pending<Context>)>;

/// Running deliveries.
pub(super) struct Workers<Context> {
    tasks: JoinSet<Done<Context>>,
    /// Each task's keys and messages, so that the messages can be kept alive and the lanes freed.
    work: HashMap<Id, Vec<(String, KeepAlive)>>,
    /// The number of tasks that run a batch.
    groups: usize,
    most: usize,
    /// When each task is overdue, and whether another has run beside it. Tasks that make outside calls are not among them.
    timing: HashMap<Id, (Instant, bool)>,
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
type Ended<Context> = Result<(Id, Done<Context>), JoinError>;

impl<Context: 'static> Workers<Context> {
    /// Creates a set of at most `most` concurrent workers.
    pub(super) fn new(most: usize) -> Self {
        Self { tasks: JoinSet::new(), work: HashMap::new(), groups: 0, most, timing: HashMap::new() }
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

    fn start<I: Inbox<Context = Context>>(
        &mut self,
        delivery: Delivery<I>,
        messages: Messages<Context>,
        patience: Duration,
    ) {
        let work: Vec<_> = messages.iter().map(|(key, pending)| (key.clone(), pending.keep_alive())).collect();
        self.groups += usize::from(work.len() > 1);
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
        (key, mut pending): (String, Pending<Context>),
        answer: Answer,
    ) {
        let work = vec![(key.clone(), pending.keep_alive())];
        let task = self.tasks.spawn(async move {
            let begun = Instant::now();
            let answers = vec![work_calls(&delivery, &mut pending, answer).await];
            Done { messages: vec![(key, pending)], answers, begun, has_called: true, has_redelivery: false }
        });
        self.work.insert(task.id(), work);
    }

    /// Removes a finished task and returns its lanes.
    fn ended(&mut self, id: Id) -> Vec<(String, KeepAlive)> {
        self.timing.remove(&id);
        let work = self.work.remove(&id).unwrap_or_default();
        self.groups -= usize::from(work.len() > 1);
        work
    }
}

async fn deliver<I: Inbox>(delivery: Delivery<I>, messages: Messages<I::Context>) -> Done<I::Context> {
    let begun = Instant::now();
    let (keys, mut pending): (Vec<String>, Vec<Pending<I::Context>>) = messages.into_iter().unzip();
    let has_redelivery = pending.iter().any(Pending::may_have_run);
    let answers = match &mut pending[..] {
        [single] => vec![work(&delivery, single).await],
        several => work_batch(&delivery, several).await,
    };
    Done { messages: keys.into_iter().zip(pending).collect(), answers, begun, has_called: false, has_redelivery }
}

impl<I: Inbox> Consumer<I> {
    pub(super) fn start_workers(&mut self) {
        while self.gate.is_open() && self.delivery.context.history.is_verified() {
            let mut messages = self.next_messages();
            if messages.is_empty() {
                return;
            }
            for only_calls in messages.extract_if(.., |(_, it)| !it.open.is_empty() && it.open_calls() == it.open.len())
            {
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
            Ok((id, done)) => {
                self.measure(&done, self.workers.timing.get(&id).is_some_and(|(_, was_concurrent)| *was_concurrent));
                self.workers.ended(id);
                for ((key, pending), answer) in done.messages.into_iter().zip(done.answers) {
                    let has_run_all = matches!(answer, Answer::Acknowledge | Answer::Again(_));
                    if has_run_all && !done.has_called && pending.open_calls() > 0 {
                        self.workers.start_calls(self.delivery.clone(), (key, pending), answer);
                    } else {
                        self.conclude(&key, pending, answer, soft).await;
                    }
                }
            }
            Err(error) => {
                // Nothing was acknowledged, so the broker redelivers the messages.
                tracing::error!(%error, "a delivery worker ended unexpectedly");
                for (key, message) in self.workers.ended(error.id()) {
                    self.lanes.settled(&key);
                    if let Some(share) = &mut self.share {
                        share.lost(message.position);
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

    async fn conclude(&mut self, key: &str, pending: Pending<I::Context>, answer: Answer, soft: &CancellationToken) {
        match answer {
            Answer::Acknowledge => {
                self.acks.push(pending, Instant::now());
                if soft.is_cancelled() {
                    self.send_acks().await;
                }
                self.lanes.settled(key);
            }
            Answer::Alone => self.lanes.again_alone(key, pending),
            Answer::Again(after) => self.lanes.again(key, pending, Instant::now() + after),
            Answer::Outage => {
                self.lanes.again(key, pending, Instant::now());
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
