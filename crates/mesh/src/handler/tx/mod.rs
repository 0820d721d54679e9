//! [`Tx`], a database transaction that also publishes events through the outbox.

pub(crate) mod acting;
mod begin;
mod context;
pub(crate) mod deferred;
mod executor;
mod found_rows;
mod interrupt;
pub(crate) mod limits;
mod links;
mod origin;
pub(crate) mod publisher;
mod repeat;
mod reused_cause;
pub(crate) mod scheduling;
mod shared;
pub(crate) mod untyped;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use envelope::{Event, EventType, Metadata, SubjectError, Timestamp, TraceContext, ids};
use tokio::time::Instant;
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::base::metrics;
use crate::outbox::handover::Committed;
use crate::outbox::joining::{Joining, KeyRole, Way};
use crate::outbox::{self, PublishError, StagedEvent};
use crate::postgres::errors::is_outage;
use crate::postgres::sessions::{CHECK, Session};
use begin::Alone;
use deferred::Unsent;
use interrupt::Interrupt;
use origin::Lineage;
use repeat::Repeat;
use shared::Sharing;

pub(crate) use begin::{BEGIN, Database, Worker, admit_request};
pub(crate) use deferred::Writes;
pub(crate) use found_rows::FoundRows;
pub(crate) use interrupt::Interruption;
pub use origin::Cause;
pub(crate) use origin::Origin;
pub(crate) use repeat::{REQUEST_DIGEST, StoredReply};

/// A transaction on a service's database that can also publish events. The runtime commits it when the handler succeeds;
/// dropping it uncommitted rolls everything back.
///
/// It is an executor of sqlx, so queries take `&mut *tx`, and a helper function takes `&mut Tx` or `impl PgExecutor<'_>`. A write
/// whose result is not read is faster through [`Tx::defer`].
///
/// It also dereferences to the bare [`PgConnection`](sqlx::PgConnection), for a savepoint or a `COPY`. The runtime cannot see what
/// is sent there, so a handler that takes it [shares no transaction](crate::Subscriber::SHARES_TRANSACTIONS).
///
/// It has the isolation level that the database, the role or the URL gave new connections when the service started. After a
/// serialization failure or a deadlock, the handler runs again without using an attempt.
///
/// Events passed to [`Tx::publish`] are staged in memory and inserted by one statement just before the commit, while the business
/// statements hold their locks. For one key, outbox order is therefore commit order.
///
/// # Examples
/// ```
/// use sagamesh::{Failure, Tx};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct FlightBooked { trip: String }
/// # impl envelope::Event for FlightBooked {
/// #     const DOMAIN: &'static str = "flights"; const NAME: &'static str = "flight_booked";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// /// The row and the event are committed together, or not at all.
/// async fn book(tx: &mut Tx, trip: String) -> Result<(), Failure> {
///     let id = tx.derive_id("booking");
///     sqlx::query("insert into booking (id, trip) values ($1, $2)").bind(id).bind(&trip).execute(&mut *tx).await?;
///     tx.publish(&FlightBooked { trip })?;
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Tx {
    inner: Session,
    database: Database,
    context: Arc<ServiceContext>,
    /// The name of the subscriber, HTTP endpoint or timer. Derived ids depend on it, so it must not change.
    emitter: String,
    origin: Origin,
    trace: Option<TraceContext>,
    staged: Vec<StagedEvent>,
    /// The number of events staged by earlier handlers of a shared transaction.
    staged_before: usize,
    /// The id and the key of each event that was scheduled.
    scheduled: Vec<(Uuid, String)>,
    /// The number of events that the current handler has published, by id seed. Dual-published versions count as one event.
    told: HashMap<Uuid, u32>,
    /// The names of the compensations to count if the transaction commits.
    compensations: Vec<&'static str>,
    /// Present when several handlers share this transaction.
    sharing: Option<Sharing>,
    interrupt: Interrupt,
    unsent: Unsent,
    pub(crate) repeat: Repeat,
}

impl Tx {
    /// Begins a transaction that no event has caused, such as a request's. Its first event gets the id `root_id`.
    pub(crate) async fn begin_root(
        database: &Database,
        context: &Arc<ServiceContext>,
        emitter: &str,
        root_id: Uuid,
    ) -> sqlx::Result<Self> {
        let session = database.begin(Alone::of(context).root, context).await?;
        Ok(Self::around(session, database, context, emitter, Origin::root(root_id)))
    }

    /// Like [`Tx::begin_root`], for a client's request, which waits for a lock only for a limited time.
    pub(crate) async fn begin_request(
        database: &Database,
        context: &Arc<ServiceContext>,
        operation: &str,
        root_id: Uuid,
    ) -> sqlx::Result<Self> {
        let session = database.begin(Alone::of(context).request(context.lock_waits.of(operation)), context).await?;
        Ok(Self::around(session, database, context, operation, Origin::root(root_id)))
    }

    /// Like [`Tx::begin_root`], for work of the runtime's own, in which no handler runs.
    pub(crate) async fn begin_upkeep(
        database: &Database,
        context: &Arc<ServiceContext>,
        emitter: &str,
        root_id: Uuid,
    ) -> sqlx::Result<Self> {
        let session = database.begin(begin::UPKEEP, context).await?;
        Ok(Self::around(session, database, context, emitter, Origin::root(root_id)))
    }

    /// Begins a transaction that handles an event.
    pub(crate) async fn begin_reaction(
        database: &Database,
        context: &Arc<ServiceContext>,
        name: &str,
        cause: &Metadata,
    ) -> sqlx::Result<Self> {
        let session = database.begin(Alone::of(context).reaction, context).await?;
        Ok(Self::around(session, database, context, name, Origin::from(cause)))
    }

    fn around(inner: Session, database: &Database, context: &Arc<ServiceContext>, name: &str, origin: Origin) -> Self {
        Self {
            inner,
            database: database.clone(),
            emitter: format!("{}/{name}", context.name),
            context: Arc::clone(context),
            origin,
            trace: crate::base::telemetry::trace::current_context(),
            staged: Vec::new(),
            staged_before: 0,
            scheduled: Vec::new(),
            told: HashMap::new(),
            compensations: Vec::new(),
            sharing: None,
            interrupt: Interrupt::default(),
            unsent: Unsent::default(),
            repeat: Repeat::default(),
        }
    }

    /// Makes this transaction's events continue the flow that `cause` belongs to. This is for timers: a delivery already has
    /// its cause, and a request calls [`Tx::continue_flow_of`]. Call it before [`Tx::publish`] and [`Tx::derive_id`].
    ///
    /// Ids are derived from the cause. A timer that publishes in a flow more than once must pass the event that it published
    /// last. With a cause that it has used before, the tick fails.
    ///
    /// The events get the flow's context, which [`Tx::context`] does not show.
    pub fn continue_flow(&mut self, cause: Cause) {
        let context = envelope::FlowContext::new();
        self.origin =
            Origin::Reaction { occurrence: cause.event_id, cause, context, due_time: None, way: Way::Request };
    }

    /// Stages an event, which the relay sees only if the transaction commits. Returns the event's id, which is the same
    /// whenever this handler runs again for the same cause.
    ///
    /// The event's dual-published older major versions ([`TWINS`](Event::TWINS)) are staged with it, ahead of it. Consumers
    /// that have not upgraded still receive the event, and none receives its consequences first.
    ///
    /// # Errors
    /// [`PublishError`] when the event belongs to another service, is not in the handler's `publishes![]`, violates its schema,
    /// the JSON profile or a size limit, has a key that cannot be a header value, would be more than
    /// [`HOPS_MAX`](envelope::HOPS_MAX) hops from its root, is published from a batch (use [`Tx::publish_for`] there), or has a
    /// key that is held after a rollback of the database.
    pub fn publish<E: Event>(&mut self, event: &E) -> Result<Uuid, PublishError> {
        let newest = Self::metadata::<E>(&self.context, event.key(), &self.next_lineage(None))?;
        let joining = self.origin.joining(&newest.key, KeyRole::of::<E>());
        self.publish_as(event, newest, &joining)
    }

    /// Stages the next event of the transaction's own origin, with this metadata for its current version.
    fn publish_as<E: Event>(&mut self, event: &E, newest: Metadata, joining: &Joining) -> Result<Uuid, PublishError> {
        let published = Cause::from(&newest);
        let (id, staged) = self.stage_as(event, newest, joining)?;
        if let Origin::Root { first, .. } = &mut self.origin {
            first.get_or_insert(published);
        }
        self.keep(staged, self.origin.seed());
        Ok(id)
    }

    /// Stages an event caused by one event of a [`BatchSubscriber`](crate::BatchSubscriber)'s batch, identified by its
    /// metadata. The new event's id is the same whether the cause is redelivered alone or in any batch.
    ///
    /// # Errors
    /// As [`Tx::publish`].
    pub fn publish_for<E: Event>(&mut self, cause: &Metadata, event: &E) -> Result<Uuid, PublishError> {
        let origin = Origin::from(cause);
        let lineage = Lineage {
            origin: &origin,
            emitter: &self.emitter,
            ordinal: self.told(&origin),
            trace: self.trace_for(cause),
            due: None,
        };
        let (id, staged) = self.stage(event, &lineage)?;
        self.keep(staged, origin.seed());
        Ok(id)
    }

    /// Returns the event's id and its outbox rows: the dual-published versions, oldest first, then the current version.
    fn stage<E: Event>(&self, event: &E, lineage: &Lineage<'_>) -> Result<(Uuid, Vec<StagedEvent>), PublishError> {
        let newest = Self::metadata::<E>(&self.context, event.key(), lineage)?;
        let joining = lineage.origin.joining(&newest.key, KeyRole::of::<E>());
        self.stage_as(event, newest, &joining)
    }

    fn stage_as<E: Event>(
        &self,
        event: &E,
        mut newest: Metadata,
        joining: &Joining,
    ) -> Result<(Uuid, Vec<StagedEvent>), PublishError> {
        let request = self.repeat.request_digest.as_ref().filter(|_| newest.causation_id.is_none());
        newest.extensions.extend(request.map(|digest| (REQUEST_DIGEST.to_owned(), digest.clone())));
        newest
            .extensions
            .extend(self.repeat.gave_up.clone().map(|error| (envelope::headers::CE_GAVEUP.to_owned(), error)));
        let (id, staged) = Self::versions(&self.context, event, &newest, joining)?;
        if !self.repeat.is_compared {
            repeat::refuse_held(&self.context, &staged)?;
        }
        Ok((id, staged))
    }

    fn versions<E: Event>(
        context: &ServiceContext,
        event: &E,
        newest: &Metadata,
        joining: &Joining,
    ) -> Result<(Uuid, Vec<StagedEvent>), PublishError> {
        let stage = |metadata: &Metadata, body: Vec<u8>| {
            let major = metadata.event_type.major;
            match context.contracts.get().and_then(|contracts| contracts.problem(E::NAME, major, &body)) {
                Some(problem) => Err(PublishError::Invalid(problem)),
                None => StagedEvent::new(metadata, body),
            }
        };
        let mut staged = Vec::with_capacity(E::TWINS.len() + 1);
        for twin in E::TWINS {
            let event_type = EventType { major: twin.major(), ..newest.event_type.clone() };
            let id = ids::of_major(newest.occurrence(), twin.major());
            let metadata = Metadata { id, event_type, revision: twin.revision(), ..newest.clone() };
            staged.push(stage(&metadata, twin.encode(event)?)?);
        }
        staged.push(stage(newest, envelope::encode(event)?)?);
        outbox::flows::mark(&mut staged, newest, joining);
        Ok((newest.id, staged))
    }

    /// A batch runs in one span, but each of its events belongs to its own trace, so the cause's trace is preferred.
    fn trace_for(&self, cause: &Metadata) -> Option<TraceContext> {
        match self.origin {
            Origin::Batch => cause.trace.clone().or_else(|| self.trace.clone()),
            Origin::Root { .. } | Origin::Reaction { .. } => self.trace.clone(),
        }
    }

    /// The number of events with this origin that the current handler has published.
    fn told(&self, origin: &Origin) -> u32 {
        origin.seed().and_then(|seed| self.told.get(&seed)).copied().unwrap_or_default()
    }

    fn keep(&mut self, staged: Vec<StagedEvent>, seed: Option<Uuid>) {
        self.staged.extend(staged);
        if let Some(seed) = seed {
            let told = self.told.entry(seed).or_default();
            *told = told.saturating_add(1);
        }
    }

    fn metadata<E: Event>(
        context: &ServiceContext,
        key: String,
        lineage: &Lineage<'_>,
    ) -> Result<Metadata, PublishError> {
        if E::DOMAIN != context.name {
            return Err(PublishError::ForeignEvent { domain: E::DOMAIN, service: context.name });
        }
        let emitter = lineage.emitter.split_once('/').map_or(lineage.emitter, |(_, name)| name);
        if context.contracts.get().is_some_and(|contracts| !contracts.allows::<E>(emitter)) {
            let event = EventType::of::<E>().qualified_name();
            return Err(PublishError::Undeclared { emitter: emitter.to_owned(), event });
        }
        Self::metadata_of(context, EventType::of::<E>(), E::REVISION, key, lineage)
    }

    fn metadata_of(
        context: &ServiceContext,
        event_type: EventType,
        revision: u16,
        key: String,
        lineage: &Lineage<'_>,
    ) -> Result<Metadata, PublishError> {
        let place = lineage.place(&key)?;
        let major = event_type.major;
        Ok(Metadata {
            id: place.id(major),
            source: format!("urn:mesh:{}", context.name),
            event_type,
            // The row's `occurred_at` and `key_version` give the real values, see `outbox`.
            time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
            key,
            revision,
            correlation_id: place.correlation_id,
            causation_id: place.causation_id,
            sequence: 0,
            emitter: format!("{}@{}", lineage.emitter, context.build),
            hops: place.hops,
            trace: lineage.trace.clone(),
            occurrence_id: place.occurrence_id(major),
            extensions: lineage.extensions()?,
        })
    }

    /// Derives an id for something that the handler creates, such as a payment or a refund. The id is the same whenever the
    /// handler runs again for the same cause, and differs for every `label`. A [`BatchSubscriber`](crate::BatchSubscriber)
    /// uses [`Tx::derive_id_for`]. If it calls this method instead, its batch is rolled back, and it gets one event at a time.
    #[must_use]
    pub fn derive_id(&self, label: &str) -> Uuid {
        if matches!(self.origin, Origin::Batch) {
            self.stop_sharing("it calls `derive_id`, which needs a single event, and not `derive_id_for`");
        }
        let seed = self.origin.seed().unwrap_or_default();
        ids::derive_named(seed, &self.emitter, label)
    }

    /// Derives an id for something that a batch handler creates for one of its events.
    #[must_use]
    pub fn derive_id_for(&self, cause: &Metadata, label: &str) -> Uuid {
        ids::derive_named(cause.occurrence(), &self.emitter, label)
    }

    /// Returns the cause of this transaction. It is `None` for an external request, and for a batch, which has one cause per
    /// event.
    #[must_use]
    pub fn cause(&self) -> Option<&Cause> {
        match &self.origin {
            Origin::Root { .. } | Origin::Batch => None,
            Origin::Reaction { cause, .. } => Some(cause),
        }
    }

    /// Returns the number of events that this handler has staged, including dual-published versions.
    #[must_use]
    pub fn staged_count(&self) -> usize {
        self.staged.len() - self.staged_before
    }

    /// Counts a compensation (`refund`, `release`, `cancel`) by an operation or a timer in `saga_compensation_total`, once it
    /// is committed. A subscriber returns [`Handled::Compensated`](crate::Handled::Compensated) instead.
    pub fn compensates(&mut self, action: &'static str) {
        self.compensations.push(action);
    }

    /// Inserts the staged events and commits; then hands them to the relay.
    ///
    /// An error of the COMMIT itself leaves the outcome *unknown*: the work is repeated, and the inbox or the idempotency
    /// key decides.
    pub(crate) async fn commit(mut self) -> sqlx::Result<()> {
        self.send_deferred().await?;
        let confirmation = self.confirmation();
        // If the commit fails, the next shared transaction finds out whether the schema is the reason.
        let doubt_schema = |_: &sqlx::Error| self.context.is_database_plain.store(false, Ordering::Relaxed);
        if self.staged.is_empty() {
            let last = [confirmation.unwrap_or(CHECK)];
            self.database.sessions.commit_after(self.inner, &last).await.inspect_err(doubt_schema)?;
        } else {
            let positions = outbox::insert(&mut self.inner, &mut self.staged).await?;
            // A trigger may have dropped rows; then the handover is skipped.
            let is_whole = positions.len() == self.staged.len();
            let rows = self.staged.into_iter().zip(positions).collect();
            let committed = Committed { rows, visible_after: Instant::now() };
            self.database.sessions.commit_after(self.inner, confirmation.as_slice()).await.inspect_err(doubt_schema)?;
            if is_whole && self.database.handover.offer(committed) {
                self.context.wake.notify_peers();
            } else {
                self.context.wake.events_committed();
            }
        }
        self.compensations.into_iter().for_each(metrics::compensated);
        Ok(())
    }

    /// Ends the transaction without effect and waits for it, so that the connection returns clean to its pool.
    pub(crate) async fn rollback(self) -> sqlx::Result<()> {
        match self.inner.rollback().await {
            // This error belongs to an earlier statement that was not awaited. The rollback runs when the connection is released.
            Err(error @ sqlx::Error::Database(_)) if !is_outage(&error) => Ok(()),
            ended => ended,
        }
    }
}

/// The name of the probe event, in each service's own domain.
pub(crate) const ROUTE_PROBED: &str = "route_probed";

impl Tx {
    /// Stages a probe event without subscribers, as the root of its own flow. It tests the path that every other event takes.
    pub(crate) fn probe_route(&mut self, id: Uuid) -> Result<(), PublishError> {
        let metadata = Metadata {
            id,
            source: format!("urn:mesh:{}", self.context.name),
            event_type: EventType::new(self.context.name, ROUTE_PROBED, 1).map_err(SubjectError::from)?,
            // The row gives the real values, see `outbox`.
            time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
            key: id.to_string(),
            revision: 1,
            correlation_id: id,
            causation_id: None,
            sequence: 0,
            emitter: format!("{}@{}", self.emitter, self.context.build),
            hops: 0,
            trace: self.trace.clone(),
            occurrence_id: None,
            extensions: Vec::new(),
        };
        self.keep(vec![StagedEvent::new(&metadata, b"{}".to_vec())?], None);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
