//! Explains where an event is on its way to the stream, and what blocks it.

use protocol::outbox::{Cause, Event, Explanation, Lease, Place, WhyRequest};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

/// The maximum number of rows read for one key.
const ROWS_MAX: i64 = 200;

/// A pending or failed row.
#[derive(Debug, Clone)]
struct Row {
    seq: i64,
    event_id: Uuid,
    event_type: String,
    attempts: i32,
    error: Option<String>,
    waiting_seconds: f64,
    is_dead: bool,
}

/// Finds the event or key. There is deliberately no index for this: the tables are written for every event, but searched only
/// by hand.
pub(crate) async fn explain(pool: &PgPool, question: &WhyRequest) -> sqlx::Result<Explanation> {
    let mut tx = pool.begin().await?;
    let explained = look(&mut tx, question).await;
    tx.rollback().await?;
    explained
}

async fn look(connection: &mut PgConnection, question: &WhyRequest) -> sqlx::Result<Explanation> {
    sqlx::query!("set local statement_timeout = '4s'").execute(&mut *connection).await?;
    let unsent = match (&question.key, question.event_id) {
        (None, Some(event_id)) => key_of(connection, event_id).await?,
        (key, _) => key.clone(),
    };
    let mut explanation = Explanation { key: unsent.clone(), lease: None, events: Vec::new() };
    if let Some(key) = unsent {
        let lease = lease(connection, super::bucket_group(envelope::bucket(&key))).await?;
        let rows = rows(connection, &key).await?;
        let is_leased = lease.expires_in_seconds.is_some_and(|seconds| seconds > 0.0);
        explanation.events = causes(&rows, is_leased);
        explanation.lease = Some(lease);
    }
    if let Some(event_id) = question.event_id {
        explanation.events.retain(|event| event.event_id == event_id);
        if explanation.events.is_empty()
            && let Some((key, event)) = sent(connection, event_id).await?
        {
            explanation = Explanation { key: Some(key), lease: None, events: vec![event] };
        }
    }
    Ok(explanation)
}

async fn key_of(connection: &mut PgConnection, event_id: Uuid) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar!(
        r#"
        select partition_key as "key!" from mesh.outbox where event_id = $1
        union all
        select partition_key from mesh.outbox_dead where event_id = $1
        limit 1
        "#,
        event_id,
    )
    .fetch_optional(connection)
    .await
}

async fn lease(connection: &mut PgConnection, bucket_group: i16) -> sqlx::Result<Lease> {
    sqlx::query_as!(
        Lease,
        r#"
        select l.bucket_group, l.owner, r.label as "label?",
               case when isfinite(l.expires_at)
                    then extract(epoch from l.expires_at - clock_timestamp())::float8 end as expires_in_seconds
        from mesh.outbox_lease l left join mesh.outbox_relay r on r.owner = l.owner
        where l.bucket_group = $1
        "#,
        bucket_group,
    )
    .fetch_one(connection)
    .await
}

/// The key's pending and failed rows, in order.
async fn rows(connection: &mut PgConnection, key: &str) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as!(
        Row,
        r#"
        select seq as "seq!", event_id as "event_id!", event_type as "event_type!", attempts as "attempts!",
               last_error as error, extract(epoch from clock_timestamp() - created_at)::float8 as "waiting_seconds!",
               false as "is_dead!"
        from mesh.outbox where partition_key = $1
        union all
        select seq, event_id, event_type, attempts, error,
               extract(epoch from clock_timestamp() - created_at)::float8, true
        from mesh.outbox_dead where partition_key = $1
        order by 1
        limit $2
        "#,
        key,
        ROWS_MAX,
    )
    .fetch_all(connection)
    .await
}

async fn sent(connection: &mut PgConnection, event_id: Uuid) -> sqlx::Result<Option<(String, Event)>> {
    let row = sqlx::query!(
        r#"
        select partition_key, event_type, attempts, stream_sequence,
               extract(epoch from sent_at - created_at)::float8 as "waiting_seconds!"
        from mesh.outbox_sent where event_id = $1
        order by sent_at desc limit 1
        "#,
        event_id,
    )
    .fetch_optional(connection)
    .await?;
    Ok(row.map(|row| {
        let event = Event {
            event_id,
            event_type: row.event_type,
            place: Place::Sent,
            cause: Cause::Sent,
            held_by: None,
            attempts: row.attempts,
            last_error: None,
            waiting_seconds: row.waiting_seconds,
            stream_sequence: Some(row.stream_sequence),
        };
        (row.partition_key, event)
    }))
}

/// Determines what blocks each row of one key. The relay blocks a key while any of its rows has failed.
fn causes(rows: &[Row], is_leased: bool) -> Vec<Event> {
    let first_dead = rows.iter().filter(|row| row.is_dead).min_by_key(|row| row.seq);
    let first = rows.iter().filter(|row| !row.is_dead).min_by_key(|row| row.seq);
    let cause = |row: &Row| match (first_dead, first) {
        (Some(dead), _) if row.is_dead && dead.seq == row.seq => (Cause::GivenUp, None),
        (Some(dead), _) => (Cause::BehindGivenUp, Some(dead.event_id)),
        (None, Some(first)) if first.seq != row.seq => (Cause::Behind, Some(first.event_id)),
        _ if !is_leased => (Cause::NobodyPublishes, None),
        _ if row.attempts > 0 => (Cause::BackingOff, None),
        _ => (Cause::Next, None),
    };
    let event = |row: &Row| {
        let (cause, held_by) = cause(row);
        Event {
            event_id: row.event_id,
            event_type: row.event_type.clone(),
            place: if row.is_dead { Place::Dead } else { Place::Outbox },
            cause,
            held_by,
            attempts: row.attempts,
            last_error: row.error.clone(),
            waiting_seconds: row.waiting_seconds,
            stream_sequence: None,
        }
    };
    rows.iter().map(event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(seq: i64, attempts: i32, is_dead: bool) -> Row {
        Row {
            seq,
            event_id: Uuid::from_u128(seq as u128),
            event_type: "t".to_owned(),
            attempts,
            error: None,
            waiting_seconds: 1.0,
            is_dead,
        }
    }

    fn causes_of(rows: &[Row], is_leased: bool) -> Vec<(Cause, Option<u128>)> {
        let events = causes(rows, is_leased);
        events.into_iter().map(|event| (event.cause, event.held_by.map(|id| id.as_u128()))).collect()
    }

    #[test]
    fn each_event_of_a_key_reports_what_blocks_it() {
        use Cause::{BackingOff, Behind, BehindGivenUp, GivenUp, Next, NobodyPublishes};
        let waiting = [row(4, 0, false), row(7, 0, false)];
        assert_eq!(causes_of(&waiting, true), [(Next, None), (Behind, Some(4))]);
        assert_eq!(causes_of(&waiting, false), [(NobodyPublishes, None), (Behind, Some(4))]);
        assert_eq!(causes_of(&[row(4, 2, false)], true), [(BackingOff, None)]);
        let dead = [row(4, 10, true), row(5, 10, true), row(7, 0, false)];
        assert_eq!(causes_of(&dead, true), [(GivenUp, None), (BehindGivenUp, Some(4)), (BehindGivenUp, Some(4))]);
        // Row 4 was retried, while a later row of its key is still failed.
        assert_eq!(causes_of(&[row(4, 0, false), row(5, 10, true)], true), [(BehindGivenUp, Some(5)), (GivenUp, None)]);
        assert_eq!(causes_of(&[], true), []);
    }
}
