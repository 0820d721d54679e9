//! The two tasks of a replica that run letters: one follows operations at their pace, one lets go what is free. Neither
//! reads anything as long as nobody has written to the bucket and nothing is known to wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::operation::Operation;
use super::redriver::KvRedriver;
use crate::base::clock::jittered;
use crate::nats::bucket::{KvError, Placed};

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
