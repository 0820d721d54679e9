//! The dead-letter store of a service with a database, and the state that its process has beside the tables.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use protocol::dead::{Details, Filter, Page, Preview};
use protocol::history::{Entry, Subject};
use protocol::operation::{Action, Overview, Progress, StartRequest};
use protocol::rehearsal::Rehearsal;
use sqlx::PgPool;
use uuid::Uuid;

use super::due::Cursor;
use super::{operation, preview, read};
use crate::base::metrics;
use crate::delivery::{Delivery, Registry};
use crate::store::DeadLetterStore;
use crate::store::operation::OperationError;
use crate::store::postgres::SqlInbox;
use crate::store::redrive::Engine;

/// Reruns dead letters: the members of jobs, and parked ones whose predecessor is resolved.
pub(crate) struct Redriver {
    pub(super) pool: PgPool,
    pub(super) engine: Engine<SqlInbox>,
    local: Mutex<LocalState>,
}

#[derive(Debug, Default)]
pub(super) struct LocalState {
    /// Automatic retries whose counted execution was interrupted by an outage, not by a crash.
    pub(super) unended: HashSet<i64>,
    /// The member of a job that this process has tried without an outcome, and whether its attempt is counted.
    pub(super) unconcluded: Option<(i64, bool)>,
    /// Where the next poll of each backlog continues.
    pub(super) cursors: HashMap<String, Cursor>,
}

impl Redriver {
    pub(super) fn local(&self) -> MutexGuard<'_, LocalState> {
        // The state is consistent between any two statements, so a poisoned lock is safe to use.
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The subscribers of this build, as a parameter of statements.
    pub(super) fn names(&self) -> Vec<String> {
        self.engine.subscribers().into_iter().map(str::to_owned).collect()
    }
}

impl DeadLetterStore for Redriver {
    type Inbox = SqlInbox;

    fn new(registry: Registry, delivery: Delivery<SqlInbox>) -> Arc<Self> {
        let pool = delivery.inbox.pool.clone();
        Arc::new(Self { pool, engine: Engine::new(registry, delivery), local: Mutex::default() })
    }

    fn engine(&self) -> &Engine<SqlInbox> {
        &self.engine
    }

    async fn rehearse(&self, filter: &Filter) -> Result<Rehearsal, OperationError> {
        Ok(self.records().rehearse(self.registry(), filter).await?)
    }

    async fn list(&self, filter: &Filter, cursor: Option<i64>, limit: u16) -> sqlx::Result<Page> {
        read::list(&self.pool, filter, cursor, limit).await
    }

    async fn show(&self, id: i64) -> sqlx::Result<Option<Details>> {
        read::show(&self.pool, id).await
    }

    async fn preview(&self, action: Action, filter: &Filter) -> sqlx::Result<Preview> {
        preview::preview(&self.pool, action, filter, &self.engine.subscribers()).await
    }

    async fn redrive(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, _) = operation::submit(&self.pool, request, Action::Redrive).await?;
        self.engine.wake();
        Ok(progress)
    }

    async fn discard(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (progress, is_new) = operation::submit(&self.pool, request, Action::Discard).await?;
        if is_new {
            metrics::discarded(progress.total.unsigned_abs());
        }
        // The deliveries that were parked behind them can run now.
        self.engine.wake();
        Ok(progress)
    }

    async fn operations(&self) -> sqlx::Result<Vec<Overview>> {
        operation::latest(&self.pool).await
    }

    async fn progress(&self, operation_id: Uuid) -> Result<Progress, OperationError> {
        operation::progress(&self.pool, operation_id).await
    }

    async fn history(&self, subject: &Subject) -> sqlx::Result<Vec<Entry>> {
        operation::history(&self.pool, subject).await
    }

    async fn stop(&self, operation_id: Uuid, who: &str) -> Result<Progress, OperationError> {
        if operation::stop(&self.pool, operation_id, who).await? {
            tracing::info!(operation = %operation_id, who, "an operation was stopped");
        }
        self.progress(operation_id).await
    }
}
