//! A bank in memory. Three accounts have a fault until they are repaired, and each is named after its fault.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use marketplace::Share;
use serde_json::{Value, json};
use tokio::sync::Mutex;

#[derive(Default)]
struct Books {
    balances: HashMap<String, i64>,
    /// The idempotency keys of the bookings that were made.
    booked: HashSet<HeaderValue>,
    repaired: HashSet<String>,
}

type Shared = State<Arc<Mutex<Books>>>;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/payouts", post(|books, headers, share| book(books, headers, share, 1)))
        .route("/reversals", post(|books, headers, share| book(books, headers, share, -1)))
        .route("/accounts/{seller}", get(balance))
        .route("/accounts/{seller}/repair", post(repair))
        .with_state(Arc::default())
}

async fn book(State(books): Shared, headers: HeaderMap, Json(share): Json<Share>, sign: i64) -> StatusCode {
    let Some(key) = headers.get("Idempotency-Key") else { return StatusCode::BAD_REQUEST };
    let mut books = books.lock().await;
    if !books.repaired.contains(&share.seller) {
        match (share.seller.as_str(), sign) {
            ("closed", _) | ("frozen", -1) => return StatusCode::CONFLICT,
            ("offline", _) => return StatusCode::SERVICE_UNAVAILABLE,
            _ => {}
        }
    }
    if books.booked.insert(key.clone()) {
        *books.balances.entry(share.seller).or_default() += sign * i64::from(share.cents);
    }
    StatusCode::NO_CONTENT
}

async fn balance(State(books): Shared, Path(seller): Path<String>) -> Json<Value> {
    Json(json!({ "cents": books.lock().await.balances.get(&seller).unwrap_or(&0) }))
}

async fn repair(State(books): Shared, Path(seller): Path<String>) -> StatusCode {
    books.lock().await.repaired.insert(seller);
    StatusCode::NO_CONTENT
}
