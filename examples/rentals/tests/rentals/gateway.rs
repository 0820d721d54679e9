//! A payment gateway that honours idempotency keys. The amount of a charge decides how it misbehaves.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use uuid::Uuid;

use crate::PATIENCE;

pub(crate) const PROMPT: u32 = 100;
pub(crate) const SLOW: u32 = 200;
/// Answers 503 twice, the second time after it has charged the card.
pub(crate) const FAILING: u32 = 300;
/// Charges the card, and does not answer the first request in time.
pub(crate) const TOO_LATE: u32 = 400;
pub(crate) const DECLINED: u32 = 500;
/// Charges the card, and answers nothing until the test releases the booking. The same goes for its refund.
pub(crate) const HELD: u32 = 600;

/// The gateway's records for one booking.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account {
    pub(crate) requests: usize,
    /// Idempotency keys: each one moves money once.
    pub(crate) charges: Vec<String>,
    pub(crate) refunds: Vec<String>,
    is_held: bool,
    holds_refund: bool,
}

#[derive(Clone)]
pub(crate) struct Gateway {
    pub(crate) url: String,
    accounts: Arc<Mutex<BTreeMap<Uuid, Account>>>,
}

impl Gateway {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway = Self { url: format!("http://{}", listener.local_addr().unwrap()), accounts: Arc::default() };
        let router = Router::new().route("/charges", post(charge)).route("/refunds", post(refund));
        tokio::spawn(axum::serve(listener, router.with_state(gateway.clone())).into_future());
        gateway
    }

    fn with<T>(&self, booking: Uuid, change: impl FnOnce(&mut Account) -> T) -> T {
        change(self.accounts.lock().unwrap().entry(booking).or_default())
    }

    pub(crate) fn account(&self, booking: Uuid) -> Account {
        self.with(booking, |account| account.clone())
    }

    pub(crate) async fn until(&self, booking: Uuid, holds: impl Fn(&Account) -> bool) {
        let reached = wait::until("the gateway", PATIENCE, || async {
            let account = self.account(booking);
            if holds(&account) { Ok(()) } else { Err(format!("{account:?}")) }
        });
        reached.await.unwrap();
    }

    pub(crate) fn release_charge(&self, booking: Uuid) {
        self.with(booking, |account| account.is_held = false);
    }

    pub(crate) fn release_refund(&self, booking: Uuid) {
        self.with(booking, |account| account.holds_refund = false);
    }
}

fn note(keys: &mut Vec<String>, headers: &HeaderMap) {
    let key = headers["idempotency-key"].to_str().unwrap().to_owned();
    if !keys.contains(&key) {
        keys.push(key);
    }
}

async fn charge(
    State(gateway): State<Gateway>,
    headers: HeaderMap,
    Json(body): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let booking: Uuid = body["reference"].as_str().unwrap().parse().unwrap();
    let cents = u32::try_from(body["cents"].as_u64().unwrap()).unwrap();
    let request = gateway.with(booking, |account| {
        account.requests += 1;
        if (cents, account.requests) == (HELD, 1) {
            account.is_held = true;
            account.holds_refund = true;
        }
        if cents != DECLINED && (cents, account.requests) != (FAILING, 1) {
            note(&mut account.charges, &headers);
        }
        account.requests
    });
    match (cents, request) {
        (DECLINED, _) => return (StatusCode::PAYMENT_REQUIRED, Json(json!({}))),
        (FAILING, 1 | 2) => return (StatusCode::SERVICE_UNAVAILABLE, Json(json!({}))),
        (TOO_LATE, 1) => pending().await,
        (SLOW, _) => _ = tokio::time::timeout(Duration::from_millis(700), pending::<()>()).await,
        _ => gateway.until(booking, |account| !account.is_held).await,
    }
    (StatusCode::CREATED, Json(json!({ "id": format!("ch_{booking}") })))
}

async fn refund(State(gateway): State<Gateway>, headers: HeaderMap, Json(body): Json<Value>) -> StatusCode {
    let booking = body["charge"].as_str().unwrap().strip_prefix("ch_").unwrap().parse().unwrap();
    gateway.with(booking, |account| {
        account.requests += 1;
        note(&mut account.refunds, &headers);
    });
    gateway.until(booking, |account| !account.holds_refund).await;
    StatusCode::CREATED
}
