//! Writes of several deliveries as one. A server that flushes every message to its disk takes some hundreds of single writes
//! a second into a bucket, and thousands when those that wait for each other go together.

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

/// Most writes of a round: more would only make the first of them wait for the last.
const ROUND_MAX: usize = 256;

/// Stores the writes of one bucket in rounds: what is asked for during one makes the next. Clones share them, and the last one
/// ends them.
#[derive(Debug, Clone)]
pub(super) struct Together(mpsc::UnboundedSender<Asked>);

/// A write, and who waits for it.
#[derive(Debug)]
struct Asked {
    write: Write,
    written: oneshot::Sender<Written>,
}

impl Together {
    pub(super) fn start(broker: Arc<Broker>, clock: SharedClock) -> Self {
        let (ask, asked) = mpsc::unbounded_channel();
        tokio::spawn(Rounds { broker, clock, methods: MethodChoice::default() }.run(asked));
        Self(ask)
    }

    /// Stores it with whatever else waits. As with a single write, it may be stored although nobody waits for it any more.
    pub(super) async fn store(&self, write: Write) -> Written {
        let (written, answer) = oneshot::channel();
        let ended = |_| WriteError::Unavailable("the process is stopping".to_owned());
        self.0.send(Asked { write, written }).map_err(|_| ended(()))?;
        answer.await.map_err(|_| ended(()))?
    }
}

struct Rounds {
    broker: Arc<Broker>,
    clock: SharedClock,
    methods: MethodChoice,
}

impl Rounds {
    async fn run(mut self, mut asked: mpsc::UnboundedReceiver<Asked>) {
        let mut round = Vec::new();
        while asked.recv_many(&mut round, ROUND_MAX).await > 0 {
            // Nobody watches this task. The writers of a round that panics hear of it and try again.
            if AssertUnwindSafe(self.store(std::mem::take(&mut round))).catch_unwind().await.is_err() {
                tracing::error!("a round of writes to a bucket panicked");
            }
        }
    }

    async fn store(&mut self, round: Vec<Asked>) {
        let method = if is_once_each(&round) { self.methods.choose(round.len()) } else { Method::Pipelined };
        match method {
            Method::Pipelined => self.singly(round).await,
            Method::Batch => self.as_batch(round).await,
        }
    }

    async fn as_batch(&mut self, round: Vec<Asked>) {
        let begun = Instant::now();
        let (writes, waiting): (Vec<_>, Vec<_>) = round.into_iter().map(|asked| (asked.write, asked.written)).unzip();
        let end = batch::publish(&self.broker, self.clock.draw_id().to_string(), &writes).await;
        let count = writes.len();
        match end {
            BatchEnd::Stored(first) => {
                waiting.into_iter().zip(first..).for_each(|(written, revision)| tell(written, Ok(revision)));
            }
            BatchEnd::Unknown(why) => {
                waiting.into_iter().for_each(|written| tell(written, Err(WriteError::Unavailable(why.clone()))));
                return;
            }
            // One of them has met another revision, or the bucket takes no batches. Single writes tell which.
            BatchEnd::Refused(why) => {
                tracing::debug!(why, writes = count, "a batch of writes was refused as a whole");
                let asked = writes.into_iter().zip(waiting).map(|(write, written)| Asked { write, written });
                self.singly(asked.collect()).await;
            }
        }
        // A refused batch has cost what came after it as well.
        self.methods.measured(Method::Batch, count, begun.elapsed());
    }

    /// Each by itself, all at the same time.
    async fn singly(&mut self, round: Vec<Asked>) {
        let (begun, count) = (Instant::now(), round.len());
        let broker = &self.broker;
        let mut storing: FuturesUnordered<_> = round
            .into_iter()
            .map(|Asked { write, written }| async move { (write.store(broker).await, written) })
            .collect();
        let mut is_answered = true;
        while let Some((stored, written)) = storing.next().await {
            is_answered &= !matches!(stored, Err(WriteError::Unavailable(_)));
            tell(written, stored);
        }
        drop(storing);
        if is_answered {
            self.methods.measured(Method::Pipelined, count, begun.elapsed());
        }
    }
}

/// Whether no entry is written twice: of two writes over the same revision, one has to fail, and not all with it.
fn is_once_each(round: &[Asked]) -> bool {
    let mut subjects = HashSet::with_capacity(round.len());
    round.iter().all(|asked| subjects.insert(asked.write.subject()))
}

fn tell(written: oneshot::Sender<Written>, stored: Written) {
    // A delivery that was given up does not wait any more; it finds its write when it comes again.
    drop(written.send(stored));
}
