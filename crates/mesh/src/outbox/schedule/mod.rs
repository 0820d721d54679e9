//! Scheduled events: they wait in `mesh.scheduled`, and one transaction moves them to the outbox when they are due.

pub(crate) mod changes;
pub(crate) mod firing;
pub(crate) mod scheduler;
pub(crate) mod timers;

use std::time::Duration;

use envelope::{Metadata, Timestamp, ids};
use protocol::explain::Scheduled;
use sqlx::{PgConnection, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{StagedEvent, flows};

/// Longer delays are capped at a thousand years, because PostgreSQL's timestamps have a limited range.
const DELAY_MAX: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// The maximum number of scheduled events in one reply to a tool.
const LISTED_MAX: i64 = 1_000;

/// When a scheduled event is published, by the database's clock. A time in the past means at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Due {
    /// This long after it was scheduled.
    After(Duration),
    /// At this time.
    At(OffsetDateTime),
}

impl Due {
    /// The time, or else the delay in seconds.
    fn time_and_delay(self) -> (Option<OffsetDateTime>, f64) {
        match self {
            Self::At(time) => (Some(time), 0.0),
            Self::After(delay) => (None, delay.min(DELAY_MAX).as_secs_f64()),
        }
    }
}

impl From<Duration> for Due {
    fn from(delay: Duration) -> Self {
        Self::After(delay)
    }
}

impl From<OffsetDateTime> for Due {
    fn from(time: OffsetDateTime) -> Self {
        Self::At(time)
    }
}

impl From<Timestamp> for Due {
    fn from(time: Timestamp) -> Self {
        Self::At(time.as_offset())
    }
}

/// One event with its dual-published versions, which are cancelled or published together.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) metadata: Metadata,
    pub(crate) versions: Vec<StagedEvent>,
}

/// Inserts a scheduled event. Also creates the key's version row, so that [`firing`] can skip a locked key instead of waiting.
pub(crate) async fn insert(connection: &mut PgConnection, waiting: Waiting, due: Due) -> sqlx::Result<()> {
    let Waiting { metadata, mut versions } = waiting;
    flows::join(connection, &mut versions).await?;
    let (at, after) = due.time_and_delay();
    let texts = |text: fn(&StagedEvent) -> &String| versions.iter().map(text).cloned().collect::<Vec<_>>();
    let ids: Vec<Uuid> = versions.iter().map(|version| version.event_id).collect();
    let payloads: Vec<&[u8]> = versions.iter().map(|version| version.payload.as_slice()).collect();
    sqlx::query!(
        r#"
        with keyed as (
            insert into mesh.key_version (partition_key, version)
            select $4, 0 where not exists (select from mesh.key_version where partition_key = $4)
            on conflict do nothing
        )
        insert into mesh.scheduled
            (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
        values (coalesce($1, clock_timestamp() + make_interval(secs => $2)), $3, $4, mesh.header_flow(($10::text[])[1]),
                $5, $6, $7, $8, $9, $10, $11)
        "#,
        at,
        after,
        metadata.event_type.qualified_name(),
        metadata.key,
        metadata.causation_id,
        metadata.emitter,
        &ids,
        &texts(|version| &version.subject),
        &texts(|version| &version.event_type),
        &texts(|version| &version.headers),
        &payloads as &[&[u8]],
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Cancels scheduled events. The row lock resolves a race with [`firing`]: the second transaction finds nothing.
pub(crate) async fn cancel(connection: &mut PgConnection, event: &str, key: &str) -> sqlx::Result<u64> {
    let cancel = sqlx::query!("delete from mesh.scheduled where partition_key = $1 and event = $2", key, event);
    Ok(cancel.execute(connection).await?.rows_affected())
}

/// Removes an event that the stream holds already.
pub(crate) async fn remove(connection: &mut PgConnection, key: &str, event_id: Uuid) -> sqlx::Result<()> {
    let remove =
        sqlx::query!("delete from mesh.scheduled where partition_key = $1 and $2 = any (event_ids)", key, event_id);
    remove.execute(connection).await.map(drop)
}

/// The scheduled events of the flows that start from these keys, earliest first, and whether those are all.
pub(crate) async fn of_flows(pool: &PgPool, keys: &[String]) -> sqlx::Result<(Vec<Scheduled>, bool)> {
    if keys.is_empty() {
        return Ok((Vec::new(), true));
    }
    let flows: Vec<Uuid> = keys.iter().map(|key| ids::flow(key)).collect();
    // Without the `offset`, the planner may walk the index of all due times to avoid a sort.
    let rows = sqlx::query!(
        r#"
        select flow_id as "flow_id!", event as "event!", partition_key as "partition_key!", due_at as "due_at!", cause_id,
               emitter as "emitter!"
        from (select flow_id, event, partition_key, due_at, cause_id, emitter from mesh.scheduled
              where flow_id::text = partition_key and partition_key = any ($1::uuid[]::text[])
              union all
              select flow_id, event, partition_key, due_at, cause_id, emitter
              from (select distinct mesh.first_namesake(id), mesh.last_namesake(id) from unnest($1) as id) as wanted (first, last)
              join mesh.scheduled on flow_id::text <> partition_key and flow_id between first and last
              offset 0) s
        order by s.due_at limit $2
        "#,
        &flows,
        LISTED_MAX,
    )
    .map(|row| Scheduled {
            flow_id: row.flow_id,
            event: row.event,
            due_at: row.due_at.into(),
            caused_by: row.cause_id,
            emitter: row.emitter,
        key: row.partition_key,
    })
    .fetch_all(pool)
    .await?;
    let is_complete = (rows.len() as i64) < LISTED_MAX;
    Ok((rows, is_complete))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::schema;

    #[tokio::test]
    async fn a_flow_lists_its_events_whatever_their_keys_are() {
        let database = schema::migrated().await;
        let [one, two] = [1, 2].map(|n| Uuid::from_u128(n).to_string());
        // The event, its key, and the key that its flow started from.
        let waiting = [
            ("own", &*one, &*one),
            ("other_key", "seat-7", &one),
            ("other_flow", &one, &two),
            ("code", "BK-7", "BK-7"),
        ];
        for (event, key, root) in waiting {
            let insert = sqlx::query(
                "insert into mesh.scheduled
                     (due_at, event, partition_key, flow_id, emitter, event_ids, subjects, event_types, headers, payloads)
                 values (clock_timestamp(), $1, $2, $3, '', '{}', '{}', '{}', '{}', '{}')",
            );
            insert.bind(event).bind(key).bind(ids::flow(root)).execute(database.pool()).await.unwrap();
        }
        for (root, expected) in [(&*one, &["own", "other_key"][..]), (&two, &["other_flow"]), ("BK-7", &["code"])] {
            let (listed, _) = of_flows(database.pool(), &[root.to_owned()]).await.unwrap();
            assert_eq!(listed.iter().map(|it| &it.event).collect::<Vec<_>>(), expected);
        }
    }
}
