//! Retries parked deliveries when their predecessor is resolved or their back-off ends. The predecessor may have been redriven
//! or discarded, possibly just as they were parked behind it.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

use super::Engine;
use crate::delivery::Inbox;

/// The name under which the task's health is reported.
pub(crate) const TASK: &str = "releases";

/// The store of parked deliveries.
pub(crate) trait Retries: Send + Sync + 'static {
    /// Adds tasks that run the due deliveries, so that a slow one delays no other key or subscriber.
    fn start_due(
        self: &Arc<Self>,
        tasks: &mut Tasks<()>,
        soft: &CancellationToken,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;
}

impl<I: Inbox> Engine<I> {
    /// Retries due deliveries until `soft` is cancelled.
    pub(crate) async fn run_retries(&self, store: &Arc<impl Retries>, soft: &CancellationToken) {
        let mut tasks = Tasks::default();
        while !soft.is_cancelled() {
            tasks.forget_ended();
            let polled = self.context().links.bound(store.start_due(&mut tasks, soft)).await;
            // A poll that finds dead letters is not a success yet: running them may fail each time.
            if polled.is_err() || tasks.len() == 0 {
                self.context().background.record(TASK, polled);
            }
            self.wait_for_work(TASK, |pending| pending.has_retry, &self.delivery.pacing.released, soft).await;
        }
        // Each task finishes its in-flight dead letter.
        while tasks.join_one().await.is_some() {}
    }
}

/// Running tasks, each with the name of the key or backlog that it works on.
#[derive(Default)]
pub(crate) struct Tasks<T: 'static> {
    running: JoinSet<T>,
    names: HashMap<Id, String>,
}

impl<T: Default + Send + 'static> Tasks<T> {
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.values().any(|running| running == name)
    }

    pub(crate) fn spawn(&mut self, name: String, task: impl Future<Output = T> + Send + 'static) {
        self.names.insert(self.running.spawn(task).id(), name);
    }

    /// Waits for one task; `None` if there is none. One that has panicked yields the default value.
    pub(crate) async fn join_one(&mut self) -> Option<T> {
        let (id, output) = self.running.join_next_with_id().await?.unwrap_or_else(|error| (error.id(), T::default()));
        self.names.remove(&id);
        Some(output)
    }

    fn forget_ended(&mut self) {
        while let Some(ended) = self.running.try_join_next_with_id() {
            self.names.remove(&ended.map_or_else(|error| error.id(), |(id, _)| id));
        }
    }
}

/// A task may be inside a transaction, so it is never aborted.
impl<T: 'static> Drop for Tasks<T> {
    fn drop(&mut self) {
        self.running.detach_all();
    }
}
