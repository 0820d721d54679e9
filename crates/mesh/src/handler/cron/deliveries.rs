//! Tracks the deliveries of a schedule's latest run to the service's own subscribers, so that two runs never overlap.

use envelope::{EventType, ids};
use serde_json::{Value, json};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::handler::tx::Tx;

/// A subscriber of the service, and the event that it consumes.
pub(crate) struct Subscription {
    pub(crate) subscriber: &'static str,
    pub(crate) event_type: EventType,
}

/// Stores the deliveries of a run's events, each given by its type and occurrence id. Returns whether there are any.
pub(super) async fn record(
    tx: &mut Tx,
    schedule: &str,
    events: &[(EventType, Uuid)],
    subscriptions: &[Subscription],
) -> sqlx::Result<bool> {
    let mut deliveries = Vec::new();
    for (event_type, occurrence) in events {
        let event_id = ids::of_major(*occurrence, event_type.major);
        for Subscription { subscriber, event_type: consumed } in subscriptions {
            if consumed.qualified_name() == event_type.qualified_name() {
                deliveries.push(json!({ "subscriber": subscriber, "occurrence": occurrence, "event_id": event_id }));
            }
        }
    }
    if deliveries.is_empty() {
        return Ok(false);
    }
    let deliveries = Value::from(deliveries).to_string();
    sqlx::query!(r#"update mesh.cron set deliveries = $2::text::jsonb where name = $1"#, schedule, deliveries)
        .execute(&mut *tx)
        .await?;
    Ok(true)
}

/// Returns a subscriber that has not finished the run before `next_at`. Without one, the run's deliveries are forgotten.
///
/// A delivery that waits for an operator counts as finished, since one failure would otherwise stop the schedule. So does a
/// delivery that cannot happen any more, because its event was erased or has expired, or because its subscriber was removed.
pub(super) async fn unfinished(
    pool: &PgPool,
    schedule: &str,
    next_at: OffsetDateTime,
    subscriptions: &[Subscription],
) -> sqlx::Result<Option<String>> {
    let subscribers: Vec<_> = subscriptions.iter().map(|subscription| subscription.subscriber).collect();
    let select = sqlx::query_scalar!(
        r#"
        with unfinished as (
            select d.subscriber
            from mesh.cron c
            cross join jsonb_to_recordset(c.deliveries) as d (subscriber text, occurrence uuid, event_id uuid)
            left join mesh.dead_letter l on l.event_id = d.occurrence and l.subscriber = d.subscriber
            where c.name = $1 and d.subscriber = any ($3)
              and case when l.id is null
                       then not exists (select from mesh.inbox i where i.event_id = d.occurrence and i.subscriber = d.subscriber)
                            and (exists (select from mesh.outbox_sent s where s.event_id = d.event_id)
                                 or d.event_id in (select event_id from mesh.outbox))
                       else l.state = 'parked'
                            and not exists (select from mesh.dead_letter b
                                            where b.partition_key = l.partition_key and b.discarded_at is null
                                              and (b.id = l.id or b.stream_sequence < l.stream_sequence)
                                              and (b.state = 'dead' or b.reason not in ('behind', 'retrying'))) end
            limit 1
        ), forgotten as (
            update mesh.cron set deliveries = null where name = $1 and next_at = $2 and not exists (select from unfinished)
        )
        select subscriber as "subscriber!" from unfinished
        "#,
        schedule,
        next_at,
        &subscribers as &[&str],
    );
    select.fetch_optional(pool).await
}
