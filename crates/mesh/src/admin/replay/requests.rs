//! Recorded requests in a capture.

use envelope::json::Json;
use replay::{StoredEvent, state};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use crate::http::record::Record;

#[derive(Serialize, Deserialize)]
pub(super) struct CapturedRequest {
    /// The first event that it published.
    #[serde(rename = "mesh.event")]
    event_id: Uuid,
    /// The fields of its [`Record`].
    #[serde(flatten)]
    record: Value,
}

/// Lists the requests that started or joined a flow.
pub(super) async fn export(pool: &PgPool, events: &[Uuid]) -> anyhow::Result<Vec<CapturedRequest>> {
    let select = sqlx::query!(
        "select event_id, request from mesh.request where event_id = any ($1) order by recorded_at",
        events
    );
    let mut captured = Vec::new();
    for row in select.fetch_all(pool).await? {
        let record = state::from_json(&Json::parse(row.request.as_bytes())?);
        captured.push(CapturedRequest { event_id: row.event_id, record });
    }
    Ok(captured)
}

/// Stores the requests in the database, where they outlast the kill of a mutated replay.
pub(super) async fn import(pool: &PgPool, requests: Vec<CapturedRequest>) -> sqlx::Result<()> {
    for CapturedRequest { event_id, record } in requests {
        let insert = sqlx::query!(
            "insert into mesh.request (event_id, request) values ($1, $2) on conflict do nothing",
            event_id,
            state::to_json(&record).to_string()
        );
        insert.execute(pool).await?;
    }
    Ok(())
}

/// The request whose first event is `event`.
pub(super) async fn find(pool: &PgPool, event: &StoredEvent) -> anyhow::Result<Option<Record>> {
    let select = sqlx::query_scalar!("select request from mesh.request where event_id = $1", event.id());
    let json = select.fetch_optional(pool).await?;
    Ok(json.as_deref().map(serde_json::from_str).transpose()?)
}
