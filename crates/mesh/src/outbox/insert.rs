//! Turns staged events into outbox rows.

use std::collections::HashMap;

use sqlx::PgConnection;
use uuid::Uuid;

use super::handover::OutboxPosition;
use super::{StagedEvent, flows};

/// Inserts the events of one transaction, in order. Returns their positions, in the same order.
///
/// The upsert of `key_version` takes the row lock of each key (in key order, so that two transactions cannot deadlock on
/// it) before any `seq` is drawn; the sort by position comes after that join. For one key, `seq` order is therefore lock
/// order, which is commit order.
pub(crate) async fn insert(
    connection: &mut PgConnection,
    events: &mut [StagedEvent],
) -> sqlx::Result<Vec<OutboxPosition>> {
    flows::join(connection, events).await?;
    match &*events {
        [event] => insert_one(connection, event).await,
        _ => insert_many(connection, events).await,
    }
}

/// A fast path: PostgreSQL replans the array statement for every short array, which takes longer than inserting one row.
async fn insert_one(connection: &mut PgConnection, event: &StagedEvent) -> sqlx::Result<Vec<OutboxPosition>> {
    sqlx::query_as!(
        OutboxPosition,
        r#"
        with bumped as (
            insert into mesh.key_version as k (partition_key, version) values ($5, 1)
            on conflict (partition_key) do update set version = k.version + 1
            returning version
        )
        insert into mesh.outbox
            (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
        select $1, $2, $3, $4, $5, version, $6, $7 from bumped
        returning seq, key_version, occurred_at
        "#,
        event.bucket_group,
        event.event_id,
        event.subject,
        event.event_type,
        event.key,
        event.headers,
        event.payload,
    )
    .fetch_all(connection)
    .await
}

async fn insert_many(connection: &mut PgConnection, events: &[StagedEvent]) -> sqlx::Result<Vec<OutboxPosition>> {
    let columns = Columns::from_events(events);
    let mut positions = sqlx::query_as!(
        OutboxPosition,
        r#"
        with staged as (
            select *
            from unnest($1::smallint[], $2::uuid[], $3::text[], $4::text[], $5::text[], $6::bigint[], $7::text[], $8::bytea[])
                 with ordinality
                 as s (bucket_group, event_id, subject, event_type, partition_key, later, headers, payload, position)
        ), bumped as (
            insert into mesh.key_version as k (partition_key, version)
            select partition_key, count(*) from staged group by partition_key order by partition_key
            on conflict (partition_key) do update set version = k.version + excluded.version
            returning partition_key, version
        )
        insert into mesh.outbox
            (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
        select s.bucket_group, s.event_id, s.subject, s.event_type, s.partition_key, b.version - s.later, s.headers, s.payload
        from staged s join bumped b on b.partition_key = s.partition_key
        order by s.position
        returning seq, key_version, occurred_at
        "#,
        &columns.groups,
        &columns.ids,
        &columns.subjects as &[&str],
        &columns.types as &[&str],
        &columns.keys as &[&str],
        &columns.later,
        &columns.headers as &[&str],
        &columns.payloads as &[&[u8]],
    )
    .fetch_all(connection)
    .await?;
    // `seq` is assigned in the order of the events, but RETURNING guarantees no order.
    positions.sort_unstable_by_key(|position| position.seq);
    Ok(positions)
}

/// The events as one array per column.
#[derive(Default)]
struct Columns<'a> {
    groups: Vec<i16>,
    ids: Vec<Uuid>,
    subjects: Vec<&'a str>,
    types: Vec<&'a str>,
    keys: Vec<&'a str>,
    /// The number of later events of the same key in this transaction. The last one gets the key's new version.
    later: Vec<i64>,
    headers: Vec<&'a str>,
    payloads: Vec<&'a [u8]>,
}

impl<'a> Columns<'a> {
    fn from_events(events: &'a [StagedEvent]) -> Self {
        let mut columns = Self::default();
        let mut remaining: HashMap<&str, i64> = HashMap::new();
        for event in events {
            *remaining.entry(&event.key).or_default() += 1;
        }
        for event in events {
            let later = remaining.entry(&event.key).and_modify(|count| *count -= 1).or_default();
            columns.groups.push(event.bucket_group);
            columns.ids.push(event.event_id);
            columns.subjects.push(&event.subject);
            columns.types.push(&event.event_type);
            columns.keys.push(&event.key);
            columns.later.push(*later);
            columns.headers.push(&event.headers);
            columns.payloads.push(&event.payload);
        }
        columns
    }
}
