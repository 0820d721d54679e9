//! The service's position in the stream and the gaps that were accepted, in `mesh.history`.

use protocol::gap::Acceptance;
use serde_json::json;
use sqlx::PgPool;

use crate::delivery::ReadPosition;

pub(super) async fn load(pool: &PgPool) -> sqlx::Result<Option<ReadPosition>> {
    let stored = sqlx::query_scalar!("select read_position from mesh.history").fetch_one(pool).await?;
    stored.map(serde_json::from_value).transpose().map_err(|error| sqlx::Error::Decode(error.into()))
}

pub(super) async fn store(pool: &PgPool, position: ReadPosition) -> sqlx::Result<()> {
    let update = sqlx::query!(
        "update mesh.history set read_position = $1
         where read_position is null or (read_position ->> 'since')::timestamptz <= $2",
        json!(position),
        position.since.as_offset(),
    );
    update.execute(pool).await.map(drop)
}

pub(super) async fn record(pool: &PgPool, acceptance: &Acceptance) -> sqlx::Result<()> {
    let update = sqlx::query!("update mesh.history set accepted_gaps = accepted_gaps || $1", json!([acceptance]));
    update.execute(pool).await.map(drop)
}
