//! The state shared by a service's HTTP handlers.

use std::sync::Arc;

use sqlx::PgPool;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::tx::{Database, Tx, Worker, Writes};
use crate::base::connections::PoolUse;
use crate::base::context::ServiceContext;
use crate::base::lifecycle::Lifecycle;
use crate::base::queue::RequestQueue;

/// The shared state of a service's HTTP routes: its database pool, identity and running tasks.
///
/// # Examples
/// ```
/// use axum::{Json, Router, extract::State, routing::get};
/// use sagamesh::{Mesh, Service, http::Problem};
///
/// async fn count(State(state): State<Mesh>) -> Result<Json<i64>, Problem> {
///     let bookings: i64 = sqlx::query_scalar("select count(*) from booking").fetch_one(state.pool()).await?;
///     Ok(Json(bookings))
/// }
///
/// fn with_routes(service: Service) -> Service {
///     service.routes(Router::new().route("/bookings/count", get(count)))
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Mesh {
    pub(crate) database: Database,
    pub(crate) queue: RequestQueue,
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    pub(crate) records_requests: bool,
}

impl Mesh {
    pub(crate) fn new(database: impl Into<Database>, context: Arc<ServiceContext>, lifecycle: Lifecycle) -> Self {
        let database = Database { worker: Worker::Requests, ..database.into() };
        let (pool, deliveries) = (database.pool().clone(), context.connections.clone());
        let size = PoolUse::of(&pool).most;
        let queue = RequestQueue::new(size, move || deliveries.left_for_requests(PoolUse::of(&pool)));
        Self { database, queue, context, lifecycle, records_requests: false }
    }

    pub(crate) fn recording(self, records_requests: bool) -> Self {
        Self { records_requests, ..self }
    }

    /// The database pool, for reads. Use an [`http::Operation`](crate::http::Operation) to change state.
    ///
    /// Its sessions default to `read committed`, so name the level if you begin a transaction that needs one snapshot.
    #[must_use]
    pub fn pool(&self) -> &PgPool {
        self.database.pool()
    }

    /// The identity, clock and signals of the process.
    #[must_use]
    pub fn context(&self) -> &Arc<ServiceContext> {
        &self.context
    }

    /// The tracker for tasks that a graceful shutdown waits for.
    #[must_use]
    pub fn tasks(&self) -> &TaskTracker {
        self.lifecycle.tracker()
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    /// Begins a transaction for an external request. Its first event gets the id `root_id`.
    pub(crate) async fn begin(&self, endpoint: &str, root_id: Uuid) -> sqlx::Result<Tx> {
        Tx::begin_request(&self.database, &self.context, endpoint, root_id).await
    }

    /// Begins a transaction in which the runtime itself publishes, and no handler runs.
    pub(crate) async fn begin_upkeep(&self, emitter: &str, root_id: Uuid) -> sqlx::Result<Tx> {
        Tx::begin_upkeep(&self.database, &self.context, emitter, root_id).await
    }

    /// Begins a transaction for several requests, which run again alone if it fails.
    pub(crate) async fn begin_shared(&self) -> sqlx::Result<Tx> {
        Tx::begin_shared(&self.database, &self.context, Writes::HeldBack).await
    }
}
