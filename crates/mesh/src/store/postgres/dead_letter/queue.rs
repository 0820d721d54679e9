//! Stores a [backlog](crate::delivery::queue) among the dead letters, and takes deliveries out of the queue again.

use std::collections::HashSet;

use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::{header_list, text};
use crate::delivery::{QUEUED, Waiting};
use crate::handler::tx::BEGIN;
use crate::store::postgres::{SqlInbox, claims};

/// The most deliveries in one statement, whose bodies are one parameter.
const ROWS_MAX: usize = 1_000;

/// Parks the deliveries with one commit. Returns false for each that was already settled or dead-lettered.
pub(crate) async fn park_all(inbox: &SqlInbox, waiting: &[Waiting]) -> sqlx::Result<Vec<bool>> {
    // Only a single delivery checks whether a record under the unscoped id belongs to the same event.
    let unscoped: Vec<Uuid> = waiting.iter().filter_map(|it| it.incoming.unscoped_id()).collect();
    if !unscoped.is_empty() && !claims::concluded(&inbox.pool, &unscoped).await?.is_empty() {
        return Err(sqlx::Error::InvalidArgument("an earlier release has recorded some of its events".to_owned()));
    }
    // Copies, and the versions of a dual-published event, are one delivery.
    let mut seen = HashSet::new();
    let distinct: Vec<&Waiting> = waiting.iter().filter(|it| seen.insert((it.incoming.id(), it.subscriber))).collect();
    let mut tx = inbox.pool.begin_with(BEGIN).await?;
    inbox.require_verified()?;
    let mut parked = HashSet::new();
    for chunk in distinct.chunks(ROWS_MAX) {
        parked.extend(insert(&mut tx, chunk, inbox.context.build).await?);
    }
    tx.commit().await?;
    Ok(waiting.iter().map(|it| parked.remove(&(it.incoming.id(), it.subscriber.to_owned()))).collect())
}

/// Like [`keep`](super::keep) for many deliveries. The first of each key is due at once, and the others follow it.
async fn insert(connection: &mut PgConnection, rows: &[&Waiting], build: &str) -> sqlx::Result<Vec<(Uuid, String)>> {
    fn column<'a, T>(rows: &[&'a Waiting], value: impl Fn(&'a Waiting) -> T) -> Vec<T> {
        rows.iter().map(|row| value(row)).collect()
    }
    let headers = column(rows, |it| header_list(it.incoming.raw())).into_iter().collect::<sqlx::Result<Vec<_>>>()?;
    let inserted = sqlx::query_file!(
        "src/store/postgres/dead_letter/queue.sql",
        &column(rows, |it| it.subscriber) as &[&str],
        &column(rows, |it| it.incoming.id()),
        &column(rows, |it| text(&it.incoming.event_type_text())),
        &column(rows, |it| it.incoming.key()) as &[&str],
        &column(rows, |it| it.incoming.metadata().ok().map(|metadata| metadata.correlation_id)) as &[Option<Uuid>],
        &column(rows, |it| it.attempts.map(u32::cast_signed)) as &[Option<i32>],
        &column(rows, |it| text(&it.incoming.raw().subject)),
        &headers,
        &column(rows, |it| &it.incoming.raw().body[..]) as &[&[u8]],
        &column(rows, |it| it.incoming.stream_sequence().cast_signed()),
        &column(rows, |it| it.incoming.content().0),
        &column(rows, |it| it.tenant) as &[Option<i64>],
        &column(rows, |it| it.is_queued),
        QUEUED,
        build,
    );
    Ok(inserted.fetch_all(connection).await?.into_iter().map(|row| (row.event_id, row.subscriber)).collect())
}

/// Leaves a subscriber's queued deliveries of a key to that subscriber's own backlog. It is paused, or blocked by a dead letter,
/// and must not hold up the other subscribers.
pub(super) async fn leave(pool: &PgPool, subscriber: &str, key: &str) -> sqlx::Result<()> {
    let left = sqlx::query!(
        r#"
        update mesh.dead_letter set is_queued = false
        where partition_key = $2 and is_queued and state = 'parked' and subscriber = $1
        "#,
        subscriber,
        key,
    );
    left.execute(pool).await.map(drop)
}
