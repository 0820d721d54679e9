//! Gathers a subscriber's first attempts into lists, each of which its program handles in one transaction.
//!
//! Deliveries that arrive during a request share the next one. A list never decides a failure: after any answer but success, each
//! of its deliveries is posted alone, in the same attempt. The consumer runs one event of a key at a time, so their keys differ.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::handler::failure::Failure;
use crate::handler::remote::library::Endpoint;

/// How long deliveries wait for the requests in progress before they get one of their own.
const PATIENCE: Duration = Duration::from_millis(50);

pub(super) struct Gather {
    endpoint: Endpoint,
    batch: usize,
    /// Limits the requests in flight, lists and single deliveries together.
    requests: Arc<Semaphore>,
    /// The queue of the task that sends the lists, which the first delivery starts.
    queue: OnceLock<mpsc::UnboundedSender<Waiting>>,
}

struct Waiting {
    key: Uuid,
    event: String,
    reply: oneshot::Sender<Gathered>,
}

enum Gathered {
    Succeeded,
    /// No other delivery has joined it. It counts as the request in progress until the sender is dropped.
    Alone(OwnedSemaphorePermit, oneshot::Sender<()>),
}

impl Gather {
    pub(super) fn new(endpoint: Endpoint, batch: usize, concurrency: usize) -> Self {
        Self { endpoint, batch, requests: Arc::new(Semaphore::new(concurrency)), queue: OnceLock::new() }
    }

    /// Posts `event` in a list if it is given and that succeeds, and otherwise runs `alone`.
    pub(super) async fn post(
        &self,
        key: Uuid,
        event: Option<String>,
        alone: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        if let Some(event) = event {
            let (reply, gathered) = oneshot::channel();
            // An error drops the reply, as a list does that has failed.
            drop(self.queue.get_or_init(|| self.start()).send(Waiting { key, event, reply }));
            match gathered.await {
                Ok(Gathered::Succeeded) => return Ok(()),
                Ok(Gathered::Alone(_permit, _in_progress)) => return alone.await,
                Err(_) => {}
            }
        }
        let _permit = self.requests.acquire().await?;
        alone.await
    }

    fn start(&self) -> mpsc::UnboundedSender<Waiting> {
        let (sender, queue) = mpsc::unbounded_channel();
        tokio::spawn(send_lists(self.endpoint.clone(), self.batch, Arc::clone(&self.requests), queue));
        sender
    }
}

async fn send_lists(
    endpoint: Endpoint,
    batch: usize,
    requests: Arc<Semaphore>,
    mut queue: mpsc::UnboundedReceiver<Waiting>,
) {
    let (mut running, mut list) = (JoinSet::new(), Vec::new());
    while queue.recv_many(&mut list, batch).await > 0 {
        // The deliveries of a burst are woken together, so let the others join.
        tokio::task::yield_now().await;
        while running.try_join_next().is_some() {}
        let mut patience = std::pin::pin!(tokio::time::sleep(PATIENCE));
        while list.len() < batch && !running.is_empty() {
            let room = batch - list.len();
            tokio::select! {
                1.. = queue.recv_many(&mut list, room) => {}
                _ = running.join_next() => {}
                () = &mut patience => break,
            }
        }
        let Ok(permit) = Arc::clone(&requests).acquire_owned().await else { return };
        let room = batch - list.len();
        list.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
        running.spawn(send(endpoint.clone(), std::mem::take(&mut list), permit));
    }
}

async fn send(endpoint: Endpoint, mut list: Vec<Waiting>, permit: OwnedSemaphorePermit) {
    // A delivery that was aborted no longer listens.
    if let [_] = list[..] {
        let (in_progress, ended) = oneshot::channel();
        drop(list.remove(0).reply.send(Gathered::Alone(permit, in_progress)));
        return drop(ended.await);
    }
    let events: Vec<String> = list.iter_mut().map(|waiting| std::mem::take(&mut waiting.event)).collect();
    let keys = Vec::from_iter(list.iter().map(|waiting| waiting.key));
    match endpoint.post_list(&keys, &events).await {
        Ok(()) => list.into_iter().for_each(|waiting| drop(waiting.reply.send(Gathered::Succeeded))),
        Err(error) => tracing::debug!(%error, count = list.len(), "a list has failed; its deliveries are posted alone"),
    }
}
