//! Recorded requests in a capture.

use std::collections::HashMap;

use capture::secrets::{fill_in, redact};
use capture::{StoredEvent, state};
use envelope::json::Json;
use envelope::{Metadata, ids};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use crate::http::secrets::DeclaredSecrets;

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
///
/// A field may have been stored before its operation declared it as secret. `meshctl capture` removes those that it knows by name.
pub(super) async fn export(
    pool: &PgPool,
    service: &str,
    flow: &[StoredEvent],
    secrets: &HashMap<&str, DeclaredSecrets>,
) -> anyhow::Result<Vec<CapturedRequest>> {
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
        let mut record = state::from_json(&Json::parse(row.request.as_bytes())?);
        let emitter = flow.iter().find(|event| event.id() == row.event_id).map(StoredEvent::emitter);
        if let Some(declared) = emitter.or(record["mesh.operation"].as_str()).and_then(|name| secrets.get(name)) {
            let names = declared(&serde_json::from_str(&row.request)?);
            redact(&mut record, &|name| names.contains(name));
        }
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

/// A record as a replay sends it.
pub(super) struct Found {
    pub(super) json: String,
    /// Whether it has a placeholder for a secret.
    pub(super) lacks_secret: bool,
}

/// The record of the request whose first event is `event`.
pub(super) async fn find(pool: &PgPool, event: &StoredEvent) -> anyhow::Result<Option<Found>> {
    let select = sqlx::query_scalar!("select request from mesh.request where event_id = $1", event.id());
    let Some(json) = select.fetch_optional(pool).await? else { return Ok(None) };
    let mut record = state::from_json(&Json::parse(json.as_bytes())?);
    let body = Json::parse(&event.raw().body).unwrap_or_default();
    let lacks_secret = fill_in(&mut record, &state::from_json(&body));
    Ok(Some(Found { json: state::to_json(&record).to_string(), lacks_secret }))
}

/// Lets a flow that was captured without a kind begin with the same id again.
pub(super) async fn keep_flow_id(pool: &PgPool, event: &Metadata) -> sqlx::Result<()> {
    if Uuid::try_parse(&event.key).is_ok() || event.correlation_id != ids::flow(&event.key) {
        return Ok(());
    }
    let insert = sqlx::query!(
        "insert into mesh.flow (flow_id, keeps_id) select $1, true where not exists (
             select from mesh.flow where flow_id between mesh.first_namesake($1) and mesh.last_namesake($1) and flow_id <> $1)",
        event.correlation_id
    );
    insert.execute(pool).await.map(drop)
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
