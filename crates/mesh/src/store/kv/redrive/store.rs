//! The dead letters of a service without a database, as the control endpoints use them.

use std::sync::Arc;

use control::dead::{Details, Filter, Page, Preview};
use control::explain::Delivered;
use control::operation::{Action, Overview, Progress, StartRequest};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::read;
use super::redriver::KvRedriver;
use crate::delivery::{Delivery, Registry};
use crate::handler::kv::Kv;
use crate::nats::bucket::KvError;
use crate::store::kv::KvInbox;
use crate::store::operation::{OperationError, validate};
use crate::store::{DeadLetterStore, Records};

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
