//! Recorded requests in a capture.

use envelope::json::Json;
use replay::{StoredEvent, state};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

#[derive(Serialize, Deserialize)]
pub(super) struct CapturedRequest {
    /// The first event that it published, or would have.
    #[serde(rename = "mesh.event")]
    pub(super) event_id: Uuid,
    /// If it published nothing, its time in microseconds.
    #[serde(rename = "mesh.at", skip_serializing_if = "Option::is_none")]
    at: Option<i64>,
    /// The fields of its record.
    #[serde(flatten)]
    record: Value,
}

/// Lists the requests that started or joined a flow.
pub(super) async fn export(pool: &PgPool, service: &str, flow: &[StoredEvent]) -> anyhow::Result<Vec<CapturedRequest>> {
    let published: Vec<Uuid> = flow.iter().filter(|event| event.service() == service).map(StoredEvent::id).collect();
    let flow_ids: Vec<Uuid> = flow.iter().map(|event| event.metadata().correlation_id).collect();
    let select = sqlx::query!(
        r#"
        select event_id as "event_id!", request as "request!",
               case when flow_id is not null then (extract(epoch from recorded_at) * 1e6)::bigint end as at
        from mesh.request where event_id = any ($1) or flow_id = any ($2) order by recorded_at
        "#,
        &published,
        &flow_ids,
    );
    let mut captured = Vec::new();
    for row in select.fetch_all(pool).await? {
        let record = state::from_json(&Json::parse(row.request.as_bytes())?);
        captured.push(CapturedRequest { event_id: row.event_id, at: row.at, record });
    }
    Ok(captured)
}

/// Stores the requests in the database, where they outlast the kill of a mutated replay.
pub(super) async fn import(pool: &PgPool, requests: Vec<CapturedRequest>) -> sqlx::Result<()> {
    for CapturedRequest { event_id, record, .. } in requests {
        let insert = sqlx::query!(
            "insert into mesh.request (event_id, request) values ($1, $2) on conflict do nothing",
            event_id,
            state::to_json(&record).to_string()
        );
        insert.execute(pool).await?;
    }
    Ok(())
}

/// The record of the request whose first event is `event`.
pub(super) async fn find(pool: &PgPool, event: &StoredEvent) -> sqlx::Result<Option<String>> {
    let select = sqlx::query_scalar!("select request from mesh.request where event_id = $1", event.id());
    select.fetch_optional(pool).await
}

/// Lets a request draw its captured key again. A key that is a number, and that the client has not sent, is most likely the serial
/// id of a new row. Its table is unknown, so all sequences move. They move only forward, which keeps their values unique.
pub(super) async fn prepare_serial_key(pool: &PgPool, record: &str, key: &str) -> sqlx::Result<()> {
    let is_sent = record.split(|it: char| !it.is_alphanumeric()).any(|word| word == key);
    let Some(id) = key.parse::<i64>().ok().filter(|id| *id > 1 && !is_sent) else { return Ok(()) };
    let advance = sqlx::query!(
        r#"
        select count(setval(format('%I.%I', schemaname, sequencename)::regclass, $1::bigint)) from pg_sequences
        where schemaname <> 'mesh' and increment_by = 1 and $1 between coalesce(last_value, start_value) and max_value - 1
        "#,
        id - 1
    );
    advance.fetch_one(pool).await.map(drop)
}
