//! Reads what happened to given events in this service, for `meshctl flows` and captures.

use envelope::Timestamp;
use protocol::explain::{Blocked, Blocker, Delivered, Redrive};
use sqlx::PgPool;
use uuid::Uuid;

/// The most redrives in one reply.
const REDRIVES_MAX: i64 = 100;

/// Reads deliveries by primary key. A leftover attempt row of a settled delivery is ignored.
pub(crate) async fn deliveries(pool: &PgPool, events: &[Uuid]) -> sqlx::Result<Vec<Delivered>> {
    sqlx::query_as!(
        Delivered,
        r#"
        select i.event_id as "event_id!", i.subscriber as "subscriber!",
               coalesce(d.state, case when i.no_effect is null then 'handled' else 'no_effect' end) as "state!",
               coalesce(d.reason, i.no_effect, case when i.failed_after_claim then 'failed_after_claim' end) as reason,
               d.detail as error, d.attempts, d.behind_event as behind
        from mesh.inbox i left join mesh.dead_letter d on d.event_id = i.event_id and d.subscriber = i.subscriber
        where i.event_id = any($1)
        union all
        select a.event_id, a.subscriber, 'retrying', null, a.history -> -1 ->> 'error', a.attempts, null
        from mesh.delivery_attempt a
        where a.event_id = any($1)
          and not exists (select from mesh.inbox i where i.event_id = a.event_id and i.subscriber = a.subscriber)
        order by 1, 2
        "#,
        events,
    )
    .fetch_all(pool)
    .await
}

/// Finds the first delivery that each parked delivery of the events waits for. `behind_event` does not tell: it is written once, and
/// that event may have been handled since.
pub(crate) async fn blocked(pool: &PgPool, events: &[Uuid]) -> sqlx::Result<Vec<Blocked>> {
    let select = sqlx::query!(
        r#"
        select d.event_id, d.subscriber, b.id as "id!", b.subscriber as "its_subscriber!", b.event_id as "its_event!",
               b.event_type as "event_type!", b.correlation_id as "flow_id?",
               case when b.state = 'dead' or b.reason not in ('behind', 'retrying') then 'dead'
                    when exists (select from mesh.subscriber s where s.name = b.subscriber and s.paused_at is not null)
                      or exists (select from mesh.rebuild r
                                 where r.subscriber = b.subscriber and r.state in ('resetting', 'feeding')) then 'paused'
                    when b.history <> '[]' then 'retrying'
                    else 'postponed' end as "why!"
        from mesh.dead_letter d
        cross join lateral (
            select b.* from mesh.dead_letter b
            where b.id = any (array[
                      (select id from mesh.dead_letter
                       where subscriber = d.subscriber and partition_key = d.partition_key and state <> 'discarded'
                       order by stream_sequence, id limit 1),
                      (select id from mesh.dead_letter
                       where d.is_queued and partition_key = d.partition_key and is_queued and state = 'parked'
                       order by stream_sequence, id limit 1),
                      (select id from mesh.dead_letter
                       where d.is_queued and partition_key = d.partition_key and holds_key and state = 'parked'
                       order by stream_sequence, id limit 1),
                      (select id from mesh.earlier_of_key(d.subscriber, d.partition_key, d.event_id, d.stream_sequence))])
              and (b.stream_sequence, b.id) < (d.stream_sequence, d.id)
            order by b.stream_sequence, b.id limit 1
        ) b
        where d.event_id = any ($1) and d.state = 'parked' and d.reason in ('behind', 'retrying')
        order by d.event_id, d.subscriber
        "#,
        events,
    );
    let rows = select.fetch_all(pool).await?.into_iter();
    let blocked = rows.map(|row| Blocked {
        event_id: row.event_id,
        subscriber: row.subscriber,
        blocker: Blocker {
            id: Some(row.id),
            subscriber: row.its_subscriber,
            event_id: row.its_event,
            event_type: row.event_type,
            flow_id: row.flow_id,
            why: row.why,
        },
    });
    Ok(blocked.collect())
}

/// Reads the latest redrives of the events, oldest first. A delivery that only followed a dead letter is left out.
pub(crate) async fn redrives(pool: &PgPool, events: &[Uuid]) -> sqlx::Result<Vec<Redrive>> {
    let select = sqlx::query!(
        r#"
        select item.event_id, item.subscriber as "subscriber!", item.attempts, item.error, item.outcome as "outcome!",
               item.ended_at as "ended_at!", operation.requested_by, operation.reason
        from mesh.operation_item item join mesh.operation using (operation_id)
        where item.event_id = any ($1) and item.outcome in ('redriven', 'failed') and item.attempts is distinct from 0
        order by item.ended_at desc limit $2
        "#,
        events,
        REDRIVES_MAX,
    );
    let rows = select.fetch_all(pool).await?.into_iter().rev();
    let redrives = rows.map(|row| Redrive {
        event_id: row.event_id,
        subscriber: row.subscriber,
        attempts: row.attempts,
        error: row.error,
        outcome: row.outcome,
        at: Timestamp::from_offset(row.ended_at),
        who: row.requested_by,
        because: row.reason,
    });
    Ok(redrives.collect())
}
