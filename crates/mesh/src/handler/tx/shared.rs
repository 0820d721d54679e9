//! One transaction for several handlers, which run one after the other. Each handler's work is a *part*.

use std::sync::Arc;

use super::clean_up::{CleanUp, Used};
use super::deferred::Unsent;
use super::{Database, Origin, Tx, begin};
use crate::base::context::ServiceContext;
use crate::outbox::StagedEvent;

impl Tx {
    /// Begins a transaction for several handlers. Statements before [`Tx::begin_parts`] belong to all of them.
    pub(crate) async fn begin_shared(database: &Database, context: &Arc<ServiceContext>) -> sqlx::Result<Self> {
        let mut session = database.begin(begin::SHARED, context).await?;
        let clean_up = Some(CleanUp::prepare(&mut session).await?);
        Ok(Self { clean_up, ..Self::around(session, database, context, "", Origin::Batch) })
    }

    /// Begins a shared transaction that holds deferred writes back, and may skip the survey of the schema. Its errors name no
    /// culprit, so after any of them the caller has to run the handlers again in another kind of transaction.
    pub(crate) async fn begin_optimistic(database: &Database, context: &Arc<ServiceContext>) -> sqlx::Result<Self> {
        let mut session = database.begin(begin::SHARED, context).await?;
        let clean_up = match CleanUp::reuse(&session) {
            Some(clean_up) => clean_up,
            None => CleanUp::prepare(&mut session).await?,
        };
        let tx = Self::around(session, database, context, "", Origin::Batch);
        // A trigger that catches errors has to run during its own handler, where its time and its subtransactions are counted.
        let unsent = if clean_up.schema_catches_errors() { Unsent::default() } else { Unsent::holding_writes() };
        Ok(Self { clean_up: Some(clean_up), unsent, ..tx })
    }

    /// Gives each of the following parts a savepoint.
    pub(crate) async fn begin_parts(&mut self) -> sqlx::Result<()> {
        sqlx::raw_sql("savepoint part").execute(&mut *self.inner).await?;
        Ok(())
    }

    /// Ends the previous part, if it is still open, and begins one for the handler `name`.
    ///
    /// # Errors
    /// When the database fails, or the previous part cannot be completed; see [`Tx::keep_part`].
    pub(crate) async fn begin_handler(&mut self, name: &str, origin: Origin) -> sqlx::Result<()> {
        self.close_part().await?;
        self.limits.handler_began();
        self.emitter = format!("{}/{name}", self.context.name);
        self.origin = origin;
        self.trace = crate::base::telemetry::trace::current_context();
        self.staged_before = self.staged.len();
        self.told.clear();
        Ok(())
    }

    /// Ends the open part. Its clean-up runs now if it has taken the connection, and is queued otherwise.
    pub(super) async fn close_part(&mut self) -> sqlx::Result<()> {
        if let Some(clean_up) = self.clean_up.as_mut().filter(|_| self.unsent.is_empty()) {
            clean_up.run_quickly(&mut self.inner).await?;
        }
        // After a handler that took the connection, the next is likely to take it too, and would block to send the clean-up.
        if self.end_part() == Used::Connection {
            self.send_deferred().await?;
        }
        Ok(())
    }

    /// Queues the clean-up that the open part needs.
    fn end_part(&mut self) -> Used {
        let Some((used, statements)) = self.clean_up.as_mut().map(CleanUp::end_part) else { return Used::Nothing };
        statements.iter().for_each(|statement| self.unsent.push(statement));
        used
    }

    /// Makes one event of a batch the cause of what its handler publishes, schedules and derives from now on.
    pub(crate) fn react_to(&mut self, cause: &envelope::Metadata) {
        self.origin = Origin::from(cause);
        self.trace = cause.trace.clone().or_else(crate::base::telemetry::trace::current_context);
    }

    /// Ends the open part, keeps its work and sets the next savepoint.
    ///
    /// # Errors
    /// When the database fails, a deferred constraint is violated, or the handler swallowed a statement's error. The part must
    /// then be rolled back.
    pub(crate) async fn keep_part(&mut self) -> sqlx::Result<()> {
        self.end_part();
        self.unsent.push("release savepoint part");
        self.unsent.push("savepoint part");
        self.send_deferred().await
    }

    /// Whether the current handler has published or scheduled an event.
    pub(crate) fn has_published(&self) -> bool {
        !self.told.is_empty()
    }

    /// Removes the staged events, from a transaction that will be rolled back.
    pub(crate) fn take_staged(&mut self) -> Vec<StagedEvent> {
        self.staged_before = 0;
        std::mem::take(&mut self.staged)
    }

    /// Rolls the open part back to its savepoint, which also undoes its settings.
    pub(crate) async fn roll_back_part(&mut self) -> sqlx::Result<()> {
        self.clean_up.as_mut().map(CleanUp::end_part);
        self.staged.truncate(self.staged_before);
        self.told.clear();
        sqlx::raw_sql("rollback to savepoint part").execute(&mut *self.inner).await?;
        Ok(())
    }
}
