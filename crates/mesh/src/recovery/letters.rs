//! Reads the dead letters that a rolled-back database still has. A lost transaction may have retried or redriven one.

use envelope::{RawMessage, Timestamp};
use futures_util::TryStreamExt;
use ordering::recovery::{Missed, Standing};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::Uuid;

use super::subscribers::Subscribers;
use crate::delivery::Incoming;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;

/// The columns of a dead letter that hold its message.
struct Stored {
    id: i64,
    event_id: Uuid,
    subject: String,
    headers: String,
    payload: Vec<u8>,
    stream_sequence: i64,
    parked_at: OffsetDateTime,
}

impl Stored {
    fn into_incoming(self) -> Option<Incoming> {
        let headers = serde_json::from_str(&self.headers).ok()?;
        let raw = RawMessage { subject: self.subject, headers, body: self.payload };
        let stored_at = Timestamp::from_offset(self.parked_at);
        let incoming = Incoming::new(raw, self.stream_sequence.unsigned_abs(), stored_at, true);
        Some(incoming.recorded_as(self.event_id).unwrap_or(incoming))
    }
}

/// The dead letters that lost transactions may have run or waited for: those of sagas, of these keys, and of the keys that have one
/// in these flows. Those that an earlier recovery has held stay with the operator.
pub(super) async fn related(
    pool: &PgPool,
    subscribers: &Subscribers<'_>,
    keys: &[&str],
    flows: &[Uuid],
) -> sqlx::Result<Vec<Missed>> {
    let steps = subscribers.steps();
    let auto_retried = AUTO_RETRIED.map(str::to_owned);
    let select = sqlx::query!(
        r#"
        select id, event_id, subject, headers, payload, stream_sequence, parked_at, subscriber,
               state = 'parked' and reason = any ($4) as "is_parked!", is_queued or holds_key as "holds_key!",
               subscriber in (select name from mesh.subscriber where paused_at is not null) as "is_paused!"
        from mesh.dead_letter
        where state <> 'discarded' and reason <> 'diverged'
          and (subscriber = any ($1) or partition_key in (select unnest($2::text[]))
               or partition_key in (select partition_key from mesh.dead_letter
                                    where correlation_id in (select unnest($3::uuid[]))))
        "#,
        &steps as &[&str],
        keys as &[&str],
        flows,
        &auto_retried,
    );
    let mut rows = select.fetch(pool);
    let mut related = Vec::new();
    while let Some(row) = rows.try_next().await? {
        let standing = if row.is_parked {
            Standing::Parked { letter: row.id, holds_key: row.holds_key, is_paused: row.is_paused }
        } else {
            Standing::Dead { letter: row.id }
        };
        let stored = Stored {
            id: row.id,
            event_id: row.event_id,
            subject: row.subject,
            headers: row.headers,
            payload: row.payload,
            stream_sequence: row.stream_sequence,
            parked_at: row.parked_at,
        };
        if let Some(message) = stored.into_incoming() {
            related.extend(subscribers.deliveries(&message, |name| (name == row.subscriber).then_some(standing)));
        }
    }
    Ok(related)
}

/// The message of a dead letter, unless that is gone.
pub(super) async fn message(pool: &PgPool, id: i64) -> sqlx::Result<Option<Incoming>> {
    let select = sqlx::query_as!(
        Stored,
        "select id, event_id, subject, headers, payload, stream_sequence, parked_at from mesh.dead_letter where id = $1",
        id,
    );
    Ok(select.fetch_optional(pool).await?.and_then(Stored::into_incoming))
}

/// Finds the subscriber's dead letter for an event, also a discarded or held one. Headers are searched too, because dead letters
/// are stored by occurrence id, which differs from the id of a later major version.
pub(super) async fn find(pool: &PgPool, subscriber: &str, event_id: Uuid) -> sqlx::Result<Option<(i64, Incoming)>> {
    let select = sqlx::query_as!(
        Stored,
        r#"
        select id, event_id, subject, headers, payload, stream_sequence, parked_at from mesh.dead_letter
        where subscriber = $1 and (event_id = $2 or strpos(headers, $2::text) > 0)
        "#,
        subscriber,
        event_id,
    );
    let letters = select.fetch_all(pool).await?.into_iter();
    let mut letters = letters.filter_map(|stored| Some((stored.id, stored.into_incoming()?)));
    Ok(letters.find(|(_, message)| message.metadata().is_ok_and(|metadata| metadata.id == event_id)))
}

/// Takes a parked delivery out of its key's queue, so that it holds back its own subscriber only.
pub(super) async fn release(pool: &PgPool, id: i64) -> sqlx::Result<()> {
    let update = sqlx::query!("update mesh.dead_letter set is_queued = false, holds_key = false where id = $1", id);
    update.execute(pool).await.map(drop)
}
