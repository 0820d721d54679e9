//! One transaction for several handlers, which run one after the other.
//!
//! Nothing is reset between them. Instead a handler stays only while it is *plain*: neither its statements nor the schema can change
//! the session, read the transaction's identity, catch an error or wait for the commit. Otherwise it is interrupted before its
//! statement is sent, the transaction is rolled back, and the handler runs alone from then on.
//!
//! A handler that fails before it has sent any SQL has nothing to roll back. It leaves, and the others go on.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use sqlx::SqlStr;
use tokio::time::Instant;

use super::deferred::{Unsent, Writes};
use super::interrupt::{Interrupt, Interruption};
use super::{Database, Origin, Tx, begin};
use crate::base::context::ServiceContext;
use crate::base::isolation::Isolation;
use crate::base::plain;
use crate::outbox::StagedEvent;

/// Fails the transaction, so that the server refuses every later statement and frees its locks.
const ABORT: &str =
    "do $$ begin raise 'a handler has taken the connection, so it leaves its shared transaction'; end $$";

/// A migration may run at any time, so the commit confirms what the handlers have relied on.
const CONFIRM_PLAIN: &str = "select mesh.confirm_plain_schema()";

/// The most statements that a transaction remembers as plain. A handler that builds its text has a new one each time.
const REMEMBERED_MAX: usize = 32;

/// The state of a shared transaction.
#[derive(Debug)]
pub(super) struct Sharing {
    pub(super) begun: Instant,
    /// The handler that is running. Between handlers, only the runtime uses the connection.
    handler: Option<&'static str>,
    /// Statements that handlers have sent. They are plain, and rely on a plain schema.
    admitted: Vec<SqlStr>,
    /// How often the latest handler has used the connection, or the runtime on its behalf.
    uses: usize,
    /// The number of compensations that earlier handlers have counted.
    compensations_before: usize,
}

impl Tx {
    /// Begins a transaction for several handlers. After any error, they have to run again in another one.
    pub(crate) async fn begin_shared(
        database: &Database,
        context: &Arc<ServiceContext>,
        writes: Writes,
    ) -> sqlx::Result<Self> {
        let session = database.begin(begin::SHARED, context).await?;
        let sharing = Some(Sharing {
            begun: Instant::now(),
            handler: None,
            admitted: Vec::new(),
            uses: 0,
            compensations_before: 0,
        });
        Ok(Self { sharing, unsent: Unsent::new(writes), ..Self::around(session, database, context, "", Origin::Batch) })
    }

    /// Hands the transaction to the handler `name`, until [`Tx::end_handler`]. Run it under the returned guard.
    pub(crate) fn begin_handler(&mut self, name: &'static str, origin: Origin) -> Interrupt {
        if let Some(sharing) = &mut self.sharing {
            sharing.handler = Some(name);
            sharing.uses = 0;
            sharing.compensations_before = self.compensations.len();
        }
        self.emitter = format!("{}/{name}", self.context.name);
        self.origin = origin;
        self.trace = crate::base::telemetry::trace::current_context();
        self.staged_before = self.staged.len();
        self.told.clear();
        self.interrupt.clone()
    }

    pub(crate) fn end_handler(&mut self) {
        if let Some(sharing) = &mut self.sharing {
            sharing.handler = None;
        }
    }

    /// Drops what the latest handler has staged, unless it has sent SQL. Returns whether the transaction can go on without it.
    pub(crate) fn discard_handler(&mut self) -> bool {
        let Some(sharing) = self.sharing.as_ref().filter(|sharing| sharing.uses == 0) else { return false };
        self.compensations.truncate(sharing.compensations_before);
        self.staged.truncate(self.staged_before);
        self.interrupt.check().is_ok()
    }

    pub(super) fn count_use(&mut self) {
        if let Some(sharing) = &mut self.sharing {
            sharing.uses += 1;
        }
    }

    /// Whether the transaction is shared, and its running handler has used the connection exactly once.
    pub(crate) fn has_single_use(&self) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sharing.uses == 1)
    }

    /// Notes that the running handler's statements have been undone.
    pub(crate) fn forget_uses(&mut self) {
        if let Some(sharing) = &mut self.sharing {
            sharing.uses = 0;
        }
    }

    /// Makes one event of a batch the cause of what its handler publishes, schedules and derives from now on.
    pub(crate) fn react_to(&mut self, cause: &envelope::Metadata) {
        self.origin = Origin::from(cause);
        self.trace = cause.trace.clone().or_else(crate::base::telemetry::trace::current_context);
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

    /// The handler that is running among others, if any.
    pub(super) fn sharing_handler(&self) -> Option<&'static str> {
        self.sharing.as_ref()?.handler
    }

    /// Interrupts a handler that is running among others, and keeps it alone from now on.
    pub(super) fn stop_sharing(&self, reason: &str) {
        if let Some(handler) = self.sharing_handler() {
            self.context.runs_alone.record(handler, reason);
            self.interrupt.raise(Interruption::NotPlain);
        }
    }

    /// Lets a handler's statement pass, unless it must not run among others.
    pub(super) async fn admit(&mut self, sql: &SqlStr) -> sqlx::Result<()> {
        self.count_use();
        let Some(sharing) = self.sharing.as_ref().filter(|sharing| sharing.handler.is_some()) else { return Ok(()) };
        if !sharing.admitted.contains(sql) && self.interrupt.check().is_ok() {
            self.examine(sql).await.inspect_err(|error| self.interrupt.raise_for(error))?;
        }
        self.unless_interrupted().await
    }

    async fn examine(&mut self, sql: &SqlStr) -> sqlx::Result<()> {
        if let Some(reason) = plain::why_not_plain(sql.as_str()) {
            self.stop_sharing(&format!("it has a statement that {reason}"));
        } else if let Some(reason) = self.why_database_is_not_plain().await? {
            self.stop_sharing(&reason);
        } else if let Some(sharing) = self.sharing.as_mut().filter(|sharing| sharing.admitted.len() < REMEMBERED_MAX) {
            sharing.admitted.push(sql.clone());
        }
        Ok(())
    }

    /// Only a handler's statement asks this, so a saga's pure steps share transactions in any database.
    async fn why_database_is_not_plain(&mut self) -> sqlx::Result<Option<String>> {
        if self.context.is_database_plain.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let isolation = match self.context.isolation.get() {
            Some(isolation) => *isolation,
            None => Isolation::of_session(&mut self.inner).await?,
        };
        if isolation != Isolation::ReadCommitted {
            return Ok(Some(format!("the application's isolation level is {isolation}")));
        }
        let reason = sqlx::query_scalar!("select mesh.why_not_plain() as reason").fetch_one(&mut *self.inner).await?;
        self.context.is_database_plain.store(reason.is_none(), Ordering::Relaxed);
        Ok(reason)
    }

    /// Fails if the transaction is interrupted. It yields first, so that the guard drops the handler before that sees an error which
    /// it would not get alone.
    pub(super) async fn unless_interrupted(&mut self) -> sqlx::Result<()> {
        let Err(interruption) = self.interrupt.check() else { return Ok(()) };
        tokio::task::yield_now().await;
        Err(interruption.into())
    }

    /// Gives the transaction up, because the runtime cannot see what a handler does with the bare connection.
    ///
    /// A dereference cannot wait, and the handler is dropped only when it waits itself. So [`ABORT`] is sent without waiting for
    /// its answer. sqlx reads that before it sends anything else.
    pub(super) fn abort_for_bare_connection(&mut self) {
        self.stop_sharing("it takes the bare connection, as with `&mut **tx`, and not `&mut *tx`");
        drop(sqlx::raw_sql(ABORT).execute(&mut *self.inner).now_or_never());
    }

    /// The statement that has to precede the commit, if any.
    pub(super) fn confirmation(&self) -> Option<&'static str> {
        self.sharing.as_ref().filter(|sharing| !sharing.admitted.is_empty()).map(|_| CONFIRM_PLAIN)
    }
}
