//! Publishes inside a transaction that the application owns.

use std::sync::Arc;

use envelope::{Event, EventType, FlowContext};
use sqlx::{Postgres, Transaction};
use uuid::Uuid;

use super::origin::{Lineage, Origin};
use super::scheduling::{self, OutboxError};
use super::{admit_request, repeat};
use crate::base::context::ServiceContext;
use crate::base::telemetry::trace;
use crate::outbox::schedule::{self, Due, Waiting};
use crate::outbox::{self, PublishError};
use crate::postgres::errors::is_serialization_failure;
use crate::postgres::sandboxed;

/// Publishes and schedules events inside the application's own [`sqlx::Transaction`]. Get one from
/// [`Embedded::publisher`](crate::Embedded::publisher); clones are cheap.
///
/// An event is inserted into the outbox at once, so a rollback, also to a savepoint, removes it. It joins the flow of its key.
///
/// # Examples
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
/// async fn request(pool: &sqlx::PgPool, events: &sagamesh::Publisher, trip: String) -> anyhow::Result<()> {
///     let mut tx = pool.begin().await?;
///     sqlx::query("insert into trip (id) values ($1)").bind(&trip).execute(&mut *tx).await?;
///     events.publish(&mut tx, &TripRequested { trip }).await?;
///     Ok(tx.commit().await?)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Publisher {
    context: Arc<ServiceContext>,
    /// `<service>/<name>`.
    emitter: Arc<str>,
    flow_context: FlowContext,
    /// The key or id of the flow that its events continue.
    continued: Option<Arc<str>>,
}

impl Publisher {
    pub(crate) fn new(context: &Arc<ServiceContext>, name: &str) -> Self {
        Self {
            emitter: format!("{}/{name}", context.name).into(),
            context: Arc::clone(context),
            flow_context: FlowContext::new(),
            continued: None,
        }
    }

    /// Returns a publisher whose events have this context, as do all that they cause.
    #[must_use]
    pub fn with_context(&self, context: FlowContext) -> Self {
        Self { flow_context: context, ..self.clone() }
    }

    /// Returns a publisher whose events join the flow that began with `key`, as after [`Tx::continue_flow_of`](crate::Tx::continue_flow_of).
    #[must_use]
    pub fn with_flow_of(&self, key: &str) -> Self {
        Self { continued: Some(key.into()), ..self.clone() }
    }

    /// Inserts an event, which the relay sees only if `tx` commits. Returns its id.
    ///
    /// This locks the event's key until `tx` ends, which makes the order of a key's events their commit order. As with any
    /// row lock, two transactions that publish about several keys must take them in the same order, or one may end as a
    /// deadlock. Above `read committed`, publishing fails with SQLSTATE 40001 if another transaction has published under the key
    /// since `tx` took its snapshot, so run the transaction again.
    ///
    /// # Errors
    /// [`OutboxError::Refused`] for what [`Tx::publish`](crate::Tx::publish) refuses, which leaves `tx` usable. [`OutboxError::Database`] also
    /// while a database that has gone back in time is being recovered.
    pub async fn publish<E: Event>(&self, tx: &mut Transaction<'_, Postgres>, event: &E) -> Result<Uuid, OutboxError> {
        let (id, Waiting { metadata: newest, versions: mut staged }) =
            self.as_root(None, |lineage| scheduling::stage(&self.context, event, lineage))?;
        admit_request(&self.context).await?;
        repeat::refuse_held(&self.context, &staged)?;
        sandboxed::check(tx).await?;
        outbox::insert(tx, &mut staged).await.inspect_err(|error| explain_conflict(error, &newest.key))?;
        Ok(id)
    }

    /// Like [`Tx::schedule`](crate::Tx::schedule).
    ///
    /// # Errors
    /// As [`Publisher::publish`].
    pub async fn schedule<E: Event>(
        &self,
        tx: &mut Transaction<'_, Postgres>,
        event: &E,
        due: impl Into<Due>,
    ) -> Result<Uuid, OutboxError> {
        let due = due.into();
        let (id, waiting) = self.as_root(Some(due), |lineage| scheduling::stage(&self.context, event, lineage))?;
        sandboxed::check(tx).await?;
        schedule::insert(tx, waiting, due).await?;
        Ok(id)
    }

    /// Like [`Tx::cancel_scheduled`](crate::Tx::cancel_scheduled).
    ///
    /// # Errors
    /// When the database fails.
    pub async fn cancel_scheduled<E: Event>(&self, tx: &mut Transaction<'_, Postgres>, key: &str) -> sqlx::Result<u64> {
        sandboxed::check(tx).await?;
        schedule::cancel(tx, &EventType::of::<E>().qualified_name(), key).await
    }

    /// Tells the relay that a transaction with events has committed. This is optional: without it the relay finds them at its
    /// next poll, within 400 ms.
    pub fn wake_relay(&self) {
        self.context.wake.events_committed();
    }

    /// Stages an event as the root of a flow. The runtime never reruns the application's transaction, so the id can be generated.
    fn as_root<T>(
        &self,
        due: Option<Due>,
        stage: impl FnOnce(&Lineage<'_>) -> Result<T, PublishError>,
    ) -> Result<T, PublishError> {
        let id = self.context.clock.draw_id();
        let continued = self.continued.as_deref().map(str::to_owned);
        let origin = Origin::Root { id, first: None, continued, context: self.flow_context.clone() };
        stage(&Lineage { origin: &origin, emitter: &self.emitter, ordinal: 0, trace: trace::current_context(), due })
    }
}

/// Logs what PostgreSQL's error leaves out. The error itself stays as it is, because applications retry by its code.
fn explain_conflict(error: &sqlx::Error, key: &str) {
    if is_serialization_failure(error) {
        tracing::warn!(
            key,
            "publishing under this key has met a conflict, because the isolation level is above read committed: run the \
             transaction again, or begin it in read committed and lock the rows that it decides on"
        );
    }
}
