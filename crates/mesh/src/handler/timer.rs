//! Runs periodic work, such as deadlines and sweeps, one unit per transaction.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use sagamesh_contracts::Publishes;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;

use super::failure::Failure;
use super::mesh::Mesh;
use super::tx::Tx;
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;

/// Periodic work, such as deadlines and sweeps. Every replica ticks, so lock the unit of work with `for update skip locked`,
/// and use the database's clock to decide what is due.
///
/// An error or a panic rolls the tick back, and the timer backs off for 0.5 to 30 s. A row that always fails would block the
/// others, so skip such a row for a while. In a test, `TestBed::tick` runs one tick.
///
/// # Examples
/// Register a timer with [`Service::every`](crate::Service::every).
///
/// ```
/// use sagamesh::{Failure, Progress, Timer, Tx};
///
/// struct ExpireHolds;
///
/// impl Timer for ExpireHolds {
///     const NAME: &'static str = "expire-holds";
///
///     async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
///         let expire = sqlx::query(
///             "delete from hold where id = (select id from hold where expires_at < now() limit 1 for update skip locked)",
///         );
///         let expired = expire.execute(&mut *tx).await?.rows_affected();
///         Ok(if expired == 0 { Progress::Idle } else { Progress::More })
///     }
/// }
/// ```
pub trait Timer: Send + Sync + 'static {
    /// The timer's name. It is persistent, like a subscriber's name: the ids of the events that a tick publishes derive from it.
    const NAME: &'static str;

    /// The events that a tick may publish; see [`Subscriber::PUBLISHES`](crate::Subscriber::PUBLISHES).
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// Does one unit of due work in the transaction, which is committed when this returns `Ok`.
    ///
    /// Before it publishes, a tick calls [`Tx::continue_flow`] with a cause that no earlier tick has used. Otherwise it fails.
    fn tick(&self, tx: &mut Tx) -> impl Future<Output = Result<Progress, Failure>> + Send;
}

/// The result of a tick: whether more work may be due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Nothing is due now.
    Idle,
    /// Work was done; tick again immediately.
    More,
}

/// The back-off after a failed tick.
const PAUSE: Backoff = Backoff { first: Duration::from_millis(500), longest: Duration::from_secs(30) };

/// A [`Timer`] behind a trait object, so that its loop and its transaction are compiled once, in this crate.
pub(crate) trait ErasedTimer: Send + Sync {
    fn name(&self) -> &'static str;

    fn tick<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<Progress, Failure>>;
}

impl<T: Timer> ErasedTimer for T {
    fn name(&self) -> &'static str {
        T::NAME
    }

    fn tick<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<Progress, Failure>> {
        Box::pin(Timer::tick(self, tx))
    }
}

/// Runs the timer until the process stops.
pub(crate) fn start(timer: Arc<dyn ErasedTimer>, period: Duration, mesh: &Mesh) {
    let name = timer.name();
    let pool = mesh.pool().clone();
    let context = Arc::clone(mesh.context());
    let tick = move || tick(Arc::clone(&timer), pool.clone(), Arc::clone(&context));
    let lifecycle = mesh.lifecycle();
    lifecycle.spawn_essential(name, repeat(name, period, tick, Arc::clone(mesh.context()), lifecycle.soft().clone()));
}

/// Calls `tick` about every `period`, and backs off while it fails.
pub(super) async fn repeat<F: Future<Output = Result<Progress, Failure>> + Send + 'static>(
    name: &'static str,
    period: Duration,
    tick: impl Fn() -> F,
    context: Arc<ServiceContext>,
    soft: CancellationToken,
) {
    let mut failures = 0;
    while soft.run_until_cancelled(context.history.complete()).await.is_some() {
        // Spawn the tick, so that a panic does not end the timer and nothing cancels the transaction.
        let ticked = tokio::spawn(context.links.bound(tick())).await;
        let ticked = match ticked {
            Ok(ticked) => ticked.map_err(|failure| failure.to_string()),
            Err(panicked) => Err(panicked.to_string()),
        };
        let progress = context.background.record(name, ticked);
        failures = if progress.is_some() { 0 } else { failures + 1 };
        let pause = match progress {
            Some(Progress::More) => continue,
            Some(Progress::Idle) => period,
            None => PAUSE.delay(failures),
        };
        tokio::select! {
            () = tokio::time::sleep(jittered(pause, &*context.clock)) => {}
            () = soft.cancelled() => {}
        }
    }
}

pub(crate) async fn tick(
    timer: Arc<dyn ErasedTimer>,
    pool: PgPool,
    context: Arc<ServiceContext>,
) -> Result<Progress, Failure> {
    // A tick that does not call `continue_flow` starts a new flow. A fresh root id keeps its events unique.
    let tx = Tx::begin_root(&pool.into(), &context, timer.name(), context.clock.draw_id()).await?;
    let Some(mut tx) = admit_tick(tx, &context).await? else { return Ok(Progress::Idle) };
    let ticked = async {
        let progress = timer.tick(&mut tx).await?;
        tx.refuse_reused_cause().await?;
        Ok(progress)
    };
    match ticked.await {
        Ok(progress) => {
            tx.commit().await?;
            Ok(progress)
        }
        Err(failure) => {
            tx.rollback().await?;
            Err(failure)
        }
    }
}

/// Rolls the transaction of a tick back while the database's history is incomplete. The check follows `BEGIN`, because a tick
/// that began before a failover gets its transaction only after the recovery.
pub(super) async fn admit_tick(tx: Tx, context: &ServiceContext) -> sqlx::Result<Option<Tx>> {
    if context.history.is_complete() {
        return Ok(Some(tx));
    }
    tx.rollback().await?;
    Ok(None)
}
