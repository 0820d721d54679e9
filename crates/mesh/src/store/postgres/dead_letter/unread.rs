//! Dead letters whose event has a [major version](crate::delivery::versions) that their subscriber does not read.

use std::sync::Arc;

use sqlx::PgPool;
use uuid::Uuid;

use super::record::LoadedLetter;
use super::{header_list, text};
use crate::delivery::Incoming;
use crate::delivery::versions::{NO_UPCAST, UNREAD, UNREVIEWED};

/// The dead letter keeps its stream sequence, and with it its place in its key's order.
pub(crate) async fn replace(pool: &PgPool, subscriber: &str, readable: &Incoming) -> sqlx::Result<()> {
    let update = sqlx::query!(
        r#"
        update mesh.dead_letter
        set event_type = $3, subject = $4, headers = $5, payload = $6,
            reason = case when reason = any ($7) then 'retrying' else reason end
        where event_id = $1 and subscriber = $2 and state = 'parked'
        "#,
        readable.id(),
        subscriber,
        text(&readable.event_type_text()),
        text(&readable.raw().subject),
        header_list(readable.raw())?,
        readable.raw().body,
        &UNREAD as &[&str],
    );
    update.execute(pool).await.map(drop)
}

pub(crate) async fn unreviewed(pool: &PgPool, subscriber: &str) -> sqlx::Result<Vec<Arc<Incoming>>> {
    let select = sqlx::query_as!(
        LoadedLetter,
        r#"
        select event_id, subscriber, partition_key as key, reason, attempts, subject, headers, payload, stream_sequence,
               parked_at as kept_at, overtaken_by
        from mesh.dead_letter where subscriber = $1 and state = 'parked' and reason = $2 limit 1000
        "#,
        subscriber,
        UNREVIEWED,
    );
    Ok(select.fetch_all(pool).await?.iter().filter_map(|letter| letter.incoming().ok()).collect())
}

pub(crate) async fn mark_as_reviewed(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<()> {
    let update = sqlx::query!(
        "update mesh.dead_letter set reason = $4 where event_id = $1 and subscriber = $2 and reason = $3",
        event_id,
        subscriber,
        UNREVIEWED,
        NO_UPCAST,
    );
    update.execute(pool).await.map(drop)
}
