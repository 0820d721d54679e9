//! Batches the bucket writes of concurrent deliveries. A server that flushes every message to disk takes a few hundred single
//! writes a second, but thousands in batches.

use std::collections::HashSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::write::{Write, WriteError, Written};
use crate::base::clock::SharedClock;
use crate::nats::Broker;
use crate::nats::batch::{self, BatchEnd, Message};
use crate::nats::method::{Method, MethodChoice};

/// The maximum number of writes in a round. More would only make the first wait for the last.
const ROUND_MAX: usize = 256;

/// Stores one bucket's writes in rounds: writes that arrive during a round form the next. Clones share the task, which ends
/// when the last clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct WriteBatcher(mpsc::UnboundedSender<QueuedWrite>);

/// A queued write, and the channel for its result.
#[derive(Debug)]
struct QueuedWrite {
    write: Write,
    written: oneshot::Sender<Written>,
}

impl WriteBatcher {
    pub(super) fn start(broker: Arc<Broker>, clock: SharedClock) -> Self {
        let (ask, queued) = mpsc::unbounded_channel();
        tokio::spawn(Rounds { broker, clock, methods: MethodChoice::default() }.run(queued));
        Self(ask)
    }

    /// Stores the write with any others that are queued. Like a single write, it may be stored even if the caller stops waiting.
    pub(super) async fn store(&self, write: Write) -> Written {
        let (written, answer) = oneshot::channel();
        let ended = |_| WriteError::Unavailable("the process is stopping".to_owned());
        self.0.send(QueuedWrite { write, written }).map_err(|_| ended(()))?;
        answer.await.map_err(|_| ended(()))?
    }
}

struct Rounds {
    broker: Arc<Broker>,
    clock: SharedClock,
    methods: MethodChoice,
}

impl Rounds {
    async fn run(mut self, mut queued: mpsc::UnboundedReceiver<QueuedWrite>) {
        let mut round = Vec::new();
        while queued.recv_many(&mut round, ROUND_MAX).await > 0 {
            // This task is not supervised, so it must survive a panic. The round's writers get an error and retry.
            if AssertUnwindSafe(self.store(std::mem::take(&mut round))).catch_unwind().await.is_err() {
                tracing::error!("a round of writes to a bucket panicked");
            }
        }
    }

    async fn store(&mut self, round: Vec<QueuedWrite>) {
        let method = if has_distinct_keys(&round) { self.methods.choose(round.len()) } else { Method::Pipelined };
        match method {
            Method::Pipelined => self.singly(round).await,
            Method::Batch => self.as_batch(round).await,
        }
    }

    async fn as_batch(&mut self, round: Vec<QueuedWrite>) {
        let begun = Instant::now();
        let (writes, waiting): (Vec<_>, Vec<_>) =
            round.into_iter().map(|queued| (queued.write, queued.written)).unzip();
        let end = batch::publish(&self.broker, self.clock.draw_id().to_string(), &writes).await;
        let count = writes.len();
        match end {
            BatchEnd::Stored(first) => {
                waiting.into_iter().zip(first..).for_each(|(written, revision)| send_result(written, Ok(revision)));
            }
            BatchEnd::Unknown(why) => {
                waiting.into_iter().for_each(|written| send_result(written, Err(WriteError::Unavailable(why.clone()))));
                return;
            }
            // One write had a revision conflict, or the bucket does not allow batches. Single writes show which.
            BatchEnd::Refused(why) => {
                tracing::debug!(why, writes = count, "a batch of writes was refused as a whole");
                let queued = writes.into_iter().zip(waiting).map(|(write, written)| QueuedWrite { write, written });
                self.singly(queued.collect()).await;
            }
        }
        // The cost of a refused batch includes the single writes after it.
        self.methods.measured(Method::Batch, count, begun.elapsed());
    }

    /// Stores the writes as single messages, concurrently.
    async fn singly(&mut self, round: Vec<QueuedWrite>) {
        let begun = Instant::now();
        let count = round.len();
        let broker = &self.broker;
        let mut storing: FuturesUnordered<_> = round
            .into_iter()
            .map(|QueuedWrite { write, written }| async move { (write.store(broker).await, written) })
            .collect();
        let mut is_answered = true;
        while let Some((stored, written)) = storing.next().await {
            is_answered &= !matches!(stored, Err(WriteError::Unavailable(_)));
            send_result(written, stored);
        }
        drop(storing);
        if is_answered {
            self.methods.measured(Method::Pipelined, count, begun.elapsed());
        }
    }
}

/// Whether no entry is written twice. Of two writes over the same revision one must fail, and it would fail the whole batch.
fn has_distinct_keys(round: &[QueuedWrite]) -> bool {
    let mut subjects = HashSet::with_capacity(round.len());
    round.iter().all(|queued| subjects.insert(queued.write.subject()))
}

fn send_result(written: oneshot::Sender<Written>, stored: Written) {
    // A cancelled delivery no longer waits; it finds its write when it is redelivered.
    drop(written.send(stored));
}
