//! Stores the state of comparisons in one row, shared by all replicas and across restarts.

use protocol::outbox::Reconciliation;
use sqlx::{PgExecutor, PgPool};
use time::OffsetDateTime;

use super::cause::Cause;
use crate::nats::stream::StreamState;

/// The progress of a comparison.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The number of events checked.
    pub(super) checked: u64,
    /// The number of events that the stream no longer held.
    pub(super) lost: u64,
    /// The number of events put back into the outbox.
    pub(super) republished: u64,
}

pub(crate) async fn load(executor: impl PgExecutor<'_>) -> sqlx::Result<Reconciliation> {
    sqlx::query_as!(
        Reconciliation,
        r#"
        select case when requested_at is not null then 'waiting'
                    when started_at is null then 'never'
                    when finished_at is null then 'running'
                    else 'done' end as "state!",
               requested_at, verified_at, stream_created, last_sequence, cause, started_at, finished_at, checked, lost,
               republished, republished_total, error,
               extract(epoch from clock_timestamp() - verified_at)::float8 as verified_seconds_ago,
               clock_timestamp() as "now!"
        from mesh.reconcile_state
        "#
    )
    .fetch_one(executor)
    .await
}

/// Requests a comparison from the replica that holds the task.
pub(crate) async fn request(pool: &PgPool) -> sqlx::Result<()> {
    sqlx::query!("update mesh.reconcile_state set requested_at = clock_timestamp()").execute(pool).await?;
    Ok(())
}

/// Records the start of a comparison and returns its time. It covers everything sent until then, and so satisfies earlier
/// requests.
pub(super) async fn begin(pool: &PgPool, cause: Cause) -> sqlx::Result<OffsetDateTime> {
    sqlx::query_scalar!(
        r#"
        update mesh.reconcile_state
        set requested_at = null, cause = $1, started_at = clock_timestamp(), finished_at = null, checked = 0, lost = 0,
            republished = 0, error = null
        returning started_at as "started_at!"
        "#,
        cause.name(),
    )
    .fetch_one(pool)
    .await
}

pub(super) async fn progress(pool: &PgPool, progress: Progress) -> sqlx::Result<()> {
    let [checked, lost, republished] = counts(progress);
    sqlx::query!(
        "update mesh.reconcile_state set checked = $1, lost = $2, republished = $3",
        checked,
        lost,
        republished,
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Records a completed comparison: everything sent before `verified_at` is accounted for.
pub(super) async fn finish(
    pool: &PgPool,
    progress: Progress,
    stream: Option<StreamState>,
    verified_at: OffsetDateTime,
) -> sqlx::Result<()> {
    let [checked, lost, republished] = counts(progress);
    sqlx::query!(
        r#"
        update mesh.reconcile_state
        set finished_at = clock_timestamp(), checked = $1, lost = $2, republished = $3,
            republished_total = republished_total + $3, verified_at = $4,
            stream_created = coalesce($5, stream_created), last_sequence = coalesce($6, last_sequence)
        "#,
        checked,
        lost,
        republished,
        verified_at,
        stream.map(|stream| stream.created),
        stream.map(|stream| stream.last_sequence.cast_signed()),
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Records a failed comparison. The events that it put back stay in the outbox.
pub(super) async fn fail(pool: &PgPool, progress: Progress, error: &str) -> sqlx::Result<()> {
    let [checked, lost, republished] = counts(progress);
    sqlx::query!(
        r#"
        update mesh.reconcile_state
        set finished_at = clock_timestamp(), checked = $1, lost = $2, republished = $3,
            republished_total = republished_total + $3, error = $4
        "#,
        checked,
        lost,
        republished,
        error,
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Records the state of a stream that shows no sign of loss.
pub(super) async fn saw(executor: impl PgExecutor<'_>, stream: StreamState) -> sqlx::Result<()> {
    sqlx::query!(
        "update mesh.reconcile_state set stream_created = $1, last_sequence = $2",
        stream.created,
        stream.last_sequence.cast_signed(),
    )
    .execute(executor)
    .await?;
    Ok(())
}

fn counts(progress: Progress) -> [i64; 3] {
    [progress.checked, progress.lost, progress.republished].map(|count| i64::try_from(count).unwrap_or(i64::MAX))
}
