//! `GET /payments/{booking_id}`.

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use sagamesh::Mesh;
use sagamesh::http::{Path, Problem};
use uuid::Uuid;

pub(crate) fn routes() -> Router<Mesh> {
    Router::new().route("/payments/{booking_id}", get(payment))
}

#[derive(serde::Serialize)]
struct Payment {
    is_charged: bool,
    is_refunded: bool,
}

async fn payment(State(mesh): State<Mesh>, Path(booking_id): Path<Uuid>) -> Result<Json<Payment>, Problem> {
    let select = sqlx::query_as("select charge is not null, is_refunded from payment where booking_id = $1");
    match select.bind(booking_id).fetch_optional(mesh.pool()).await? {
        Some((is_charged, is_refunded)) => Ok(Json(Payment { is_charged, is_refunded })),
        None => Err(Problem::not_found(format!("the booking {booking_id} has no payment"))),
    }
}
