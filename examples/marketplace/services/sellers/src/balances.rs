//! The read model `balances`, which two events fill, and its route.

use axum::extract::State;
use axum::{Json, Router, routing};
use marketplace::{PayoutReversed, PayoutSent};
use sagamesh::Mesh;
use sagamesh::http::Path;
use sagamesh::prelude::*;
use serde_json::{Value, json};

#[subscriber("credit-seller", publishes![], read_model = "balances", reset = clear)]
pub(crate) async fn credit_seller(tx: &mut Tx, event: PayoutSent) -> Result<Handled, Failure> {
    add(tx, &event.share.seller, event.share.cents.into()).await
}

#[subscriber("debit-seller", publishes![], read_model = "balances")]
pub(crate) async fn debit_seller(tx: &mut Tx, event: PayoutReversed) -> Result<Handled, Failure> {
    add(tx, &event.share.seller, -i64::from(event.share.cents)).await
}

async fn clear(tx: &mut Tx) -> Result<(), Failure> {
    sqlx::query("delete from balance").execute(&mut *tx).await?;
    Ok(())
}

async fn add(tx: &mut Tx, seller: &str, cents: i64) -> Result<Handled, Failure> {
    let upsert = sqlx::query(
        "insert into balance (seller, cents) values ($1, $2)
         on conflict (seller) do update set cents = balance.cents + excluded.cents",
    );
    upsert.bind(seller).bind(cents).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

pub(crate) fn routes() -> Router<Mesh> {
    Router::new().route("/sellers/{seller}/balance", routing::get(balance))
}

async fn balance(State(mesh): State<Mesh>, Path(seller): Path<String>) -> Result<Json<Value>, Problem> {
    let select = sqlx::query_scalar("select cents from balance where seller = $1").bind(seller);
    let cents: Option<i64> = select.fetch_optional(mesh.pool()).await?;
    Ok(Json(json!({ "cents": cents.unwrap_or(0) })))
}
