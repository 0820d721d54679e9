//! Database leases that elect one replica to run a task for the whole service.
//!
//! Leases use the database's clock. The epoch fences statements that a paused holder must not repeat; all other work under a
//! lease may be done twice. A lease that expires impossibly far in the future was written before the clock was set back, and
//! counts as expired.

use std::time::Duration;

use sqlx::{PgExecutor, PgPool};
use uuid::Uuid;

use crate::base::lease;
use crate::base::patience;

/// How long a lease lasts without renewal: the longest wait for the work of a replica that was killed.
const LEASE: Duration = Duration::from_secs(10);

const RENEW_EVERY: Duration = Duration::from_secs(3);

/// A task that runs on one replica at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    /// Comparing the outbox with the stream.
    Reconcile,
    /// Removing what is no longer needed.
    Janitor,
    /// Comparing a new incarnation of the database with the stream, and redoing what it has lost.
    Recovery,
}

impl Task {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Reconcile => "reconcile",
            Self::Janitor => "janitor",
            Self::Recovery => "recovery",
        }
    }
}

/// The right to do a task. It may have run out by the time it is used; statements that must not be repeated compare
/// the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskLease {
    pub(crate) owner: Uuid,
    pub(crate) epoch: i64,
}

/// Renews the task's lease, or acquires it if it is free. Returns `None` if another replica holds it.
pub(crate) async fn hold(executor: impl PgExecutor<'_>, task: Task, owner: Uuid) -> sqlx::Result<Option<TaskLease>> {
    let epoch = sqlx::query_scalar!(
        r#"
        update mesh.task_lease
        set epoch = case when owner = $2 and expires_at > clock_timestamp() then epoch else epoch + 1 end,
            owner = $2, expires_at = clock_timestamp() + make_interval(secs => $3)
        where task = $1
          and (owner = $2 or not expires_at between clock_timestamp() and clock_timestamp() + 2 * make_interval(secs => $3))
        returning epoch
        "#,
        task.name(),
        owner,
        patience::limit(LEASE).as_secs_f64(),
    )
    .fetch_optional(executor)
    .await?;
    Ok(epoch.map(|epoch| TaskLease { owner, epoch }))
}

/// Renews a lease during work that has no steps between which to do so. Returns only when it is lost, with the error if there is one.
pub(crate) async fn until_lost(pool: &PgPool, task: Task, held: TaskLease) -> Option<sqlx::Error> {
    let renew = || async move {
        match hold(pool, task, held.owner).await {
            Ok(renewed) if renewed == Some(held) => Ok(()),
            lost => Err(lost.err()),
        }
    };
    lease::renew_until(std::future::pending(), RENEW_EVERY, renew).await.err().flatten()
}

/// Releases the lease at shutdown, so that another replica need not wait for it to expire.
pub(crate) async fn resign(pool: &PgPool, task: Task, owner: Uuid) -> sqlx::Result<()> {
    sqlx::query!(
        "update mesh.task_lease set owner = null, expires_at = '-infinity' where task = $1 and owner = $2",
        task.name(),
        owner,
    )
    .execute(pool)
    .await?;
    Ok(())
}
