//! Moves due events to the outbox. The delete and the insert are one commit, so each is published once, on any replica.

use std::collections::HashSet;

use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::outbox::{self, StagedEvent};

/// The maximum number of events per transaction.
const EVENTS_MAX: i64 = 256;

/// As for every transaction that writes to the outbox: row locks and fresh reads, whatever the database's default is.
const BEGIN: &str = "begin isolation level read committed; set local lock_timeout = '100ms'";

/// A row of `mesh.scheduled`.
struct Row {
    partition_key: String,
    event_ids: Vec<Uuid>,
    subjects: Vec<String>,
    event_types: Vec<String>,
    headers: Vec<String>,
    payloads: Vec<Vec<u8>>,
}

/// Seconds until the earliest event is due; none when nothing is scheduled.
pub(super) async fn next_in(pool: &PgPool) -> sqlx::Result<Option<f64>> {
    sqlx::query_scalar!(
        r#"
        select extract(epoch from due_at - clock_timestamp())::float8 as "seconds!"
        from (select due_at from mesh.scheduled order by due_at limit 1) s
        "#
    )
    .fetch_optional(pool)
    .await
}

/// The keys of the events that have been due for the longest time.
pub(super) async fn due_keys(pool: &PgPool, except: &[String]) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar!(
        r#"
        select distinct partition_key
        from (select partition_key from mesh.scheduled
              where due_at <= now() and partition_key <> all ($1) order by due_at limit $2) s
        "#,
        except,
        EVENTS_MAX,
    )
    .fetch_all(pool)
    .await
}

/// Publishes the due events of these keys, and returns the keys that had any. Skips keys and rows that are locked.
pub(super) async fn fire(pool: &PgPool, context: &ServiceContext, keys: &[String]) -> sqlx::Result<HashSet<String>> {
    let mut tx = pool.begin_with(BEGIN).await?;
    // A rolled-back database still has events that were published or cancelled long ago. Connecting reveals a rollback.
    if !context.history.is_complete() {
        return Err(context.history.standing().refusal());
    }
    let keys = lock(&mut tx, keys).await?;
    let rows = take_due(&mut tx, &keys).await?;
    let fired = rows.iter().map(|row| row.partition_key.clone()).collect();
    publish(&mut tx, rows).await?;
    tx.commit().await?;
    Ok(fired)
}

/// Publishes one event before its time, for a replay. False when it is not scheduled.
pub(crate) async fn fire_now(pool: &PgPool, key: &str, event_id: Uuid) -> sqlx::Result<bool> {
    let mut tx = pool.begin_with(BEGIN).await?;
    let rows = sqlx::query_as!(
        Row,
        r#"
        delete from mesh.scheduled where partition_key = $1 and $2 = any (event_ids)
        returning partition_key, event_ids, subjects, event_types, headers, payloads
        "#,
        key,
        event_id,
    )
    .fetch_all(&mut *tx)
    .await?;
    let was_scheduled = !rows.is_empty();
    publish(&mut tx, rows).await?;
    tx.commit().await?;
    Ok(was_scheduled)
}

/// Locks the keys before their events, so that two replicas cannot publish those of one key out of order. A key whose version
/// row was deleted by hand is not held back for ever.
async fn lock(connection: &mut PgConnection, keys: &[String]) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar!(
        r#"
        select key as "key!" from unnest($1::text[]) as key
        where exists (select from mesh.key_version where partition_key = key for no key update skip locked)
           or not exists (select from mesh.key_version where partition_key = key offset 0)
        "#,
        keys,
    )
    .fetch_all(connection)
    .await
}

/// Deletes and returns the due rows. They are looked up key by key and deleted by `ctid`, so that no plan scans later events.
async fn take_due(connection: &mut PgConnection, keys: &[String]) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as!(
        Row,
        r#"
        with taken as (
            delete from mesh.scheduled
            where ctid = any (array(
                select s.ctid from unnest($1::text[]) as key
                cross join lateral (
                    select ctid from mesh.scheduled where partition_key = key and due_at <= now()
                    order by due_at, id limit $2 for update skip locked
                ) s
                limit $2
            ))
            returning id, due_at, partition_key, event_ids, subjects, event_types, headers, payloads
        )
        select partition_key, event_ids, subjects, event_types, headers, payloads from taken order by due_at, id
        "#,
        keys,
        EVENTS_MAX,
    )
    .fetch_all(connection)
    .await
}

async fn publish(connection: &mut PgConnection, rows: Vec<Row>) -> sqlx::Result<()> {
    let mut events: Vec<StagedEvent> = rows.into_iter().flat_map(Row::versions).collect();
    if !events.is_empty() {
        outbox::insert(connection, &mut events).await?;
    }
    Ok(())
}

impl Row {
    fn versions(self) -> impl Iterator<Item = StagedEvent> {
        let Self { partition_key: key, event_ids, subjects, event_types, headers, payloads } = self;
        let bucket_group = outbox::bucket_group(envelope::bucket(&key));
        let columns = event_ids.into_iter().zip(subjects).zip(event_types).zip(headers).zip(payloads);
        columns.map(move |((((event_id, subject), event_type), headers), payload)| StagedEvent {
            joining: None,
            bucket_group,
            event_id,
            subject,
            event_type,
            key: key.clone(),
            headers,
            payload,
        })
    }
}
