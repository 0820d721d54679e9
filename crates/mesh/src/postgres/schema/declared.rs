//! Stores a sidecar's declarations in the database, where `mesh.publish` checks events against them.

use serde_json::Value;
use sqlx::migrate::Migrator;
use sqlx::{PgConnection, PgPool};

/// Types and emitters are only added, because the previous build still publishes during a rollout.
const RECORD: &str = "
    with events as (
        insert into mesh.declared_event as old (event_type, emitters, schema)
        select event_type, emitters, schema from jsonb_populate_recordset(null::mesh.declared_event, $1::jsonb) order by 1
        on conflict (event_type) do update
        set emitters = array(select distinct unnest(old.emitters || excluded.emitters) order by 1), schema = excluded.schema
    )
    insert into mesh.declaration default values on conflict (only_row) do update set paused_until = null";

const FORGET: &str = "delete from mesh.declaration";
/// The pause has an end, because no start follows a `migrate` that changes nothing.
const PAUSE: &str = "update mesh.declaration set paused_until = now() + interval '1 hour'";

/// Stores `events`, a list of rows of `mesh.declared_event`. With `None`, the service may publish anything.
pub(crate) async fn record(pool: &PgPool, events: Option<&Value>) -> sqlx::Result<()> {
    match events {
        Some(events) => sqlx::query(RECORD).bind(events.to_string()).execute(pool).await.map(drop),
        None => if_declared(&mut *pool.acquire().await?, FORGET).await,
    }
}

/// Lets the build that is being migrated to publish new events before its sidecar has started, as its own migration may.
pub(super) async fn make_way(connection: &mut PgConnection, service: &Migrator) -> sqlx::Result<()> {
    // A sidecar has no migrations. A service that has some is written in Rust, and never stores declarations.
    if_declared(connection, if service.migrations.is_empty() { PAUSE } else { FORGET }).await
}

/// Reads first, so that a service without declarations needs no privilege to write them.
async fn if_declared(connection: &mut PgConnection, statement: &'static str) -> sqlx::Result<()> {
    if sqlx::query_scalar("select exists (select from mesh.declaration)").fetch_one(&mut *connection).await? {
        sqlx::query(statement).execute(connection).await?;
    }
    Ok(())
}
