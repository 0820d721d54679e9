//! Reads and writes the row of `mesh.history`. Every write names an incarnation, and has no effect on any other.

use envelope::Timestamp;
use ordering::recovery::Missed;
use protocol::status::Rollback;
use sqlx::{PgExecutor, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use super::checkpoint::Checkpoint;
use crate::base::history::Unchecked;

/// The database's recovery state.
#[derive(Debug)]
pub(super) struct Record {
    /// The current incarnation.
    pub(super) incarnation: String,
    /// Whether this incarnation has been compared with the stream.
    pub(super) is_verified: bool,
    /// Whether this looks like a restart of the same server, with durable commits.
    pub(super) is_restart: bool,
    /// None before the service has first seen the stream.
    pub(super) checkpoint: Option<Checkpoint>,
    /// The last rollback.
    pub(super) rollback: Option<Rollback>,
    /// Whether that rollback is unrecovered, or was recovered less than an hour ago.
    pub(super) is_recent: bool,
    /// The period that could not be recovered. It stays until an operator clears it.
    pub(super) unchecked: Option<Unchecked>,
}

impl Record {
    pub(super) fn is_recovering(&self) -> bool {
        self.rollback.as_ref().is_some_and(|rollback| rollback.recovered_at.is_none())
    }

    /// Whether nothing shows that the service has ever worked on this database.
    pub(super) fn is_new(&self) -> bool {
        self.checkpoint.is_none() && !self.is_verified && !self.is_restart
    }

    pub(super) fn held(&self) -> u64 {
        self.rollback.as_ref().map_or(0, |rollback| rollback.held)
    }
}

pub(super) async fn load(executor: impl PgExecutor<'_>) -> sqlx::Result<Record> {
    let row = sqlx::query!(
        r#"
        select now.incarnation as "incarnation!", (h.incarnation = now.incarnation) is true as "is_verified!",
               case when h.incarnation = now.incarnation then true else (lineage = mesh.lineage()) is true end
                   and current_setting('synchronous_commit') <> 'off' as "is_restart!",
               checkpoint::text, lost_since, lost_events, lost_deliveries, recovered_at, unchecked_from, unchecked_until,
               (recovered_at > now() - interval '1 hour') is not false as "is_recent!",
               (select count(*) from mesh.dead_letter
                where h.lost_since is not null and reason = 'diverged' and state = 'dead') as "held!"
        from mesh.history h, mesh.incarnation() as now (incarnation)
        "#,
    )
    .fetch_one(executor)
    .await?;
    let checkpoint = row.checkpoint.as_deref().map(serde_json::from_str).transpose();
    Ok(Record {
        incarnation: row.incarnation,
        is_verified: row.is_verified,
        is_restart: row.is_restart,
        checkpoint: checkpoint.map_err(|error| sqlx::Error::Decode(error.into()))?,
        rollback: row.lost_since.map(|since| Rollback {
            lost_since: Timestamp::from_offset(since),
            lost_events: row.lost_events.unsigned_abs(),
            lost_deliveries: row.lost_deliveries.unsigned_abs(),
            recovered_at: row.recovered_at.map(Timestamp::from_offset),
            held: row.held.unsigned_abs(),
        }),
        is_recent: row.is_recent,
        unchecked: row.unchecked_from.zip(row.unchecked_until).map(|(from, until)| Unchecked {
            from: Timestamp::from_offset(from),
            until: Timestamp::from_offset(until),
        }),
    })
}

/// Writes the checkpoint. Its time is not advanced while deliveries are unconfirmed: a loss among them predates the failover.
pub(super) async fn write_checkpoint(
    executor: impl PgExecutor<'_>,
    incarnation: &str,
    checkpoint: &Checkpoint,
) -> sqlx::Result<()> {
    let json = serde_json::to_string(checkpoint).map_err(|error| sqlx::Error::Encode(error.into()))?;
    sqlx::query!(
        r#"
        update mesh.history
        set checkpoint = $2::text::jsonb, checkpoint_at = case when $3 then checkpoint_at else now() end
        where mesh.incarnation() = $1
        "#,
        incarnation,
        json,
        checkpoint.unconfirmed.is_some(),
    )
    .execute(executor)
    .await?;
    Ok(())
}

/// Records a rollback before anything is redone: after a crash halfway, the stream might no longer show it.
pub(super) async fn notice(pool: &PgPool, incarnation: &str, events: usize, deliveries: usize) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        update mesh.history
        set noticed_at = now(), recovered_at = null, lost_since = checkpoint_at, lost_events = $2, lost_deliveries = $3
        where mesh.incarnation() = $1
        "#,
        incarnation,
        i64::try_from(events).unwrap_or(i64::MAX),
        i64::try_from(deliveries).unwrap_or(i64::MAX),
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Records that changes from the checkpoint up to `until` cannot be recovered. Widens an earlier period that was not cleared.
pub(super) async fn mark_unchecked(pool: &PgPool, incarnation: &str, until: OffsetDateTime) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        update mesh.history
        set unchecked_from = least(unchecked_from, checkpoint_at), unchecked_until = greatest(unchecked_until, checkpoint_at, $2)
        where mesh.incarnation() = $1
        "#,
        incarnation,
        until,
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Counts one attempt for the outside calls among `missed` that have none, since the database may have lost the count of a call
/// that was made. The consumer's next call is then not treated as the first.
pub(super) async fn presume_called(pool: &PgPool, missed: &[Missed]) -> sqlx::Result<()> {
    let calls = missed.iter().filter_map(|missed| Some((missed.open_call?, missed.subscriber.to_owned())));
    let (ids, subscribers): (Vec<Uuid>, Vec<String>) = calls.unzip();
    sqlx::query!(
        r#"
        insert into mesh.call (event_id, subscriber, attempts)
        select event_id, subscriber, 1 from unnest($1::uuid[], $2::text[]) as c (event_id, subscriber)
        on conflict do nothing
        "#,
        &ids,
        &subscribers,
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// Lets every replica work on this incarnation.
pub(super) async fn verify(pool: &PgPool, incarnation: &str) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        update mesh.history
        set incarnation = $1, lineage = mesh.lineage(),
            recovered_at = coalesce(recovered_at, case when noticed_at is not null then now() end)
        where mesh.incarnation() = $1
        "#,
        incarnation,
    )
    .execute(pool)
    .await?;
    Ok(())
}
