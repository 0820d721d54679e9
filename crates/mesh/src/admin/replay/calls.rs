//! The results of outside calls in a capture. They travel inside the service's state, so they get the same pseudonyms.

use envelope::json::Json;
use replay::{StoredEvent, state};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

/// Field names are prefixed, so that none is mistaken for a personal field of an event.
#[derive(Serialize, Deserialize)]
pub(super) struct CapturedCall {
    #[serde(rename = "mesh.event")]
    event_id: Uuid,
    #[serde(rename = "mesh.subscriber")]
    subscriber: String,
    #[serde(flatten)]
    ending: Ending,
}

#[derive(Serialize, Deserialize)]
enum Ending {
    #[serde(rename = "mesh.result")]
    Result(Value),
    #[serde(rename = "mesh.rejection")]
    Rejection(String),
}

/// Lists the calls of a flow.
pub(super) async fn export(pool: &PgPool, flow: &[StoredEvent]) -> anyhow::Result<Vec<CapturedCall>> {
    let events: Vec<Uuid> = flow.iter().map(StoredEvent::occurrence).collect();
    let rows = sqlx::query!(
        "select event_id, subscriber, result, rejection from mesh.call where event_id = any ($1) order by 1, 2",
        &events,
    );
    let mut calls = Vec::new();
    for row in rows.fetch_all(pool).await? {
        let ending = match (row.result, row.rejection) {
            (Some(result), _) => Ending::Result(state::from_json(&Json::parse(result.as_bytes())?)),
            (None, Some(error)) => Ending::Rejection(super::records::shortened(&error)),
            (None, None) => continue,
        };
        calls.push(CapturedCall { event_id: row.event_id, subscriber: row.subscriber, ending });
    }
    Ok(calls)
}

pub(super) async fn import(pool: &PgPool, calls: Vec<CapturedCall>) -> sqlx::Result<()> {
    for CapturedCall { event_id, subscriber, ending } in calls {
        let (result, rejection) = match ending {
            Ending::Result(result) => (Some(state::to_json(&result).to_string()), None),
            Ending::Rejection(error) => (None, Some(error)),
        };
        sqlx::query!(
            r#"
            insert into mesh.call (event_id, subscriber, attempts, result, rejection) values ($1, $2, 1, $3, $4)
            on conflict do nothing
            "#,
            event_id,
            subscriber,
            result,
            rejection,
        )
        .execute(pool)
        .await?;
    }
    Ok(())
}
