//! Inbox and dead letters in the tables of the schema `mesh`.

use std::sync::Arc;

use sqlx::PgPool;

use crate::base::context::ServiceContext;
use crate::delivery::Outage;
use crate::handler::tx::{Database, Worker};

pub(crate) mod attempts;
pub(crate) mod batch;
pub(crate) mod calls;
pub(crate) mod claims;
pub(crate) mod dead_letter;
pub(crate) mod erasure;
pub(crate) mod explain;
mod found_rows;
pub(crate) mod give_up;
mod held;
pub(crate) mod inbox;
mod key_order;
pub(crate) mod lease;
mod pacing;
mod read_position;
pub(crate) mod rebuild;
mod rehearsal;

/// The tables of the schema `mesh`.
#[derive(Debug, Clone)]
pub(crate) struct SqlInbox {
    pub(crate) pool: PgPool,
    pub(crate) database: Database,
    pub(crate) context: Arc<ServiceContext>,
    pub(crate) lookups: Arc<crate::sidecar::store::lookup::Lookups>,
    pub(crate) shortcuts: Arc<crate::sidecar::store::shortcut::Shortcuts>,
    /// Outside calls are never made, and take their results from the capture.
    pub(crate) is_replaying: bool,
}

impl SqlInbox {
    pub(crate) fn new(database: impl Into<Database>, context: Arc<ServiceContext>) -> Self {
        let database: Database = database.into();
        Self {
            pool: database.pool().clone(),
            database,
            context,
            lookups: Arc::default(),
            shortcuts: Arc::default(),
            is_replaying: false,
        }
    }

    pub(crate) fn replaying(self, is_replaying: bool) -> Self {
        Self { is_replaying, ..self }
    }

    /// Fails while the database may have been rolled back. A delivery that was parked then would block a lost one of its key.
    pub(crate) fn require_verified(&self) -> sqlx::Result<()> {
        let history = &self.context.history;
        if self.database.worker == Worker::Recovery || history.is_verified() {
            Ok(())
        } else {
            Err(history.standing().refusal())
        }
    }

    /// Runs statements outside a handler's transaction.
    pub(crate) async fn ask<T>(&self, statements: impl Future<Output = sqlx::Result<T>>) -> Result<T, Outage> {
        Ok(self.context.links.bound(statements).await?)
    }
}
