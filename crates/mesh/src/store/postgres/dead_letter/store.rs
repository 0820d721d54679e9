//! The dead letters of a service with a database, as the control endpoints use them.

use std::sync::Arc;

use control::dead::{Details, Filter, Page, Preview};
use control::explain::Delivered;
use control::operation::{Action, Overview, Progress, StartRequest};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::redrive::Redriver;
use super::{operation, preview, read};
use crate::base::metrics;
use crate::delivery::{Delivery, Registry};
use crate::store::operation::OperationError;
use crate::store::postgres::inbox::SqlInbox;
use crate::store::{DeadLetterStore, Records};

impl DeadLetterStore for Redriver {
    type Inbox = SqlInbox;
    type Error = sqlx::Error;

    fn new(registry: Registry, delivery: Delivery<SqlInbox>) -> Arc<Self> {
        Self::over(delivery.inbox.pool.clone(), registry, delivery)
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

    async fn list(&self, filter: &Filter, cursor: Option<i64>, limit: u16) -> sqlx::Result<Page> {
        read::list(&self.pool, filter, cursor, limit).await
    }

    async fn show(&self, id: i64) -> sqlx::Result<Option<Details>> {
        read::show(&self.pool, id).await
    }

    async fn preview(&self, action: Action, filter: &Filter) -> sqlx::Result<Preview> {
        preview::preview(&self.pool, action, filter, &self.subscribers()).await
    }

    async fn redrive(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, _) = operation::submit(&self.pool, request, Action::Redrive).await?;
        self.wake();
        Ok(progress)
    }

    async fn discard(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, is_new) = operation::submit(&self.pool, request, Action::Discard).await?;
        if is_new {
            metrics::discarded(progress.total.unsigned_abs());
        }
        // The deliveries that were parked behind them can run now.
        self.wake();
        Ok(progress)
    }

    async fn operations(&self) -> sqlx::Result<Vec<Overview>> {
        operation::latest(&self.pool).await
    }

    async fn progress(&self, operation_id: Uuid) -> Result<Progress, OperationError> {
        operation::progress(&self.pool, operation_id).await
    }

    async fn stop(&self, operation_id: Uuid, who: &str) -> Result<Progress, OperationError> {
        if operation::stop(&self.pool, operation_id, who).await? {
            tracing::info!(operation = %operation_id, who, "an operation was stopped");
        }
        self.progress(operation_id).await
    }
}
