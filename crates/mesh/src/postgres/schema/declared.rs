//! Stores a service's declarations in the database, where `mesh.publish` checks events against them.

use serde_json::Value;
use sqlx::PgConnection;

/// Stores `events`, a list of rows of `mesh.declared_event`. With `None`, the service may publish anything.
pub(crate) async fn record(connection: &mut PgConnection, events: Option<&Value>) -> sqlx::Result<()> {
    let Some(events) = events else { return forget(connection).await };
    // Types and emitters are only added, because the previous build still publishes during a rollout.
    let upsert = sqlx::query!(
        r#"
        with events as (
            insert into mesh.declared_event as old (event_type, emitters, schema)
            select event_type, emitters, schema from jsonb_populate_recordset(null::mesh.declared_event, $1::text::jsonb) order by 1
            on conflict (event_type) do update
            set emitters = array(select distinct unnest(old.emitters || excluded.emitters) order by 1), schema = excluded.schema
        )
        insert into mesh.declaration default values on conflict (only_row) do update set paused_until = null
        "#,
        events.to_string()
    );
    upsert.execute(connection).await.map(drop)
}

/// Lets the build that is being migrated to publish new events before it has stored its declarations, as its own migration may.
pub(super) async fn make_way(connection: &mut PgConnection) -> sqlx::Result<()> {
    if is_declared(connection).await? {
        // The pause has an end, because no start follows a `migrate` that changes nothing.
        sqlx::query!("update mesh.declaration set paused_until = now() + interval '1 hour'")
            .execute(connection)
            .await?;
    }
    Ok(())
}

async fn forget(connection: &mut PgConnection) -> sqlx::Result<()> {
    if is_declared(connection).await? {
        sqlx::query!("delete from mesh.declaration").execute(connection).await?;
    }
    Ok(())
}

/// Asked before a write, so that a service without declarations needs no privilege to write them.
async fn is_declared(connection: &mut PgConnection) -> sqlx::Result<bool> {
    sqlx::query_scalar!(r#"select exists (select from mesh.declaration) as "is_declared!""#).fetch_one(connection).await
}
