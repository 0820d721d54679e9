//! Reads what happened to given events in this service, for `meshctl flows` and captures.

use control::explain::Delivered;
use sqlx::PgPool;
use uuid::Uuid;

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
