//! Finds and changes single scheduled events, for an operator's acts.

use protocol::act::Timer;
use sqlx::{PgConnection, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use super::LISTED_MAX;

/// The scheduled events of a flow, earliest first.
pub(crate) async fn of_flow(pool: &PgPool, flow_id: Uuid) -> sqlx::Result<Vec<Timer>> {
    // Without the `offset`, the planner may walk the index of all due times to avoid a sort.
    let select = sqlx::query_as!(
        Timer,
        r#"
        select event_ids[cardinality(event_ids)] as "event_id!", event, partition_key as key, due_at
        from (select event_ids, event, partition_key, due_at from mesh.scheduled
              where (flow_id::text <> partition_key and flow_id = $1)
                 or (flow_id::text = partition_key and partition_key = $1::uuid::text)
              offset 0) s
        order by due_at limit $2
        "#,
        flow_id,
        LISTED_MAX,
    );
    select.fetch_all(pool).await
}

/// The events that `subscribers` have scheduled about `keys`, earliest first.
pub(crate) async fn of_subscribers(
    connection: &mut PgConnection,
    subscribers: &[&str],
    keys: &[String],
) -> sqlx::Result<Vec<Timer>> {
    let select = sqlx::query_as!(
        Timer,
        r#"
        select event_ids[cardinality(event_ids)] as "event_id!", event, partition_key as key, due_at
        from (select event_ids, event, partition_key, due_at from mesh.scheduled
              where partition_key = any ($2) and split_part(split_part(emitter, '@', 1), '/', 2) = any ($1)
              offset 0) s
        order by due_at limit $3
        "#,
        subscribers as &[&str],
        keys,
        LISTED_MAX,
    );
    select.fetch_all(connection).await
}

/// Locks a scheduled event. `None` if it is gone, which includes that another transaction has published it meanwhile.
pub(crate) async fn lock(connection: &mut PgConnection, key: &str, event_id: Uuid) -> sqlx::Result<Option<Timer>> {
    let select = sqlx::query_as!(
        Timer,
        r#"
        select event_ids[cardinality(event_ids)] as "event_id!", event, partition_key as key, due_at
        from mesh.scheduled where partition_key = $1 and $2 = any (event_ids) for update
        "#,
        key,
        event_id,
    );
    select.fetch_optional(connection).await
}

/// Makes an event due at `time`, or now, unless it is due earlier. The scheduler then publishes it like any other.
pub(crate) async fn bring_forward(
    connection: &mut PgConnection,
    key: &str,
    event_id: Uuid,
    time: Option<OffsetDateTime>,
) -> sqlx::Result<()> {
    let update = sqlx::query!(
        "update mesh.scheduled set due_at = least(due_at, $3, now()) where partition_key = $1 and $2 = any (event_ids)",
        key,
        event_id,
        time,
    );
    update.execute(connection).await.map(drop)
}

/// The ids of all events that are scheduled about `keys`.
pub(crate) async fn ids(pool: &PgPool, keys: &[String]) -> sqlx::Result<Vec<Uuid>> {
    let select = sqlx::query_scalar!(
        r#"select unnest(event_ids) as "id!" from mesh.scheduled where partition_key = any ($1)"#,
        keys
    );
    select.fetch_all(pool).await
}
