//! The outside call. The gateway replays its first response for a repeated `Idempotency-Key`, so a retry charges nothing.

use anyhow::Context;
use billing::{CardCharged, CardDeclined, ChargeRequested};
use mesh::prelude::*;
use reqwest::{Client, StatusCode};
use serde_json::json;

/// Returns whether the card was charged.
#[call("charge-card", publishes![CardCharged, CardDeclined], record = note_charge)]
pub(crate) async fn charge_card(client: &Client, call: Call, event: &ChargeRequested) -> Result<bool, Failure> {
    let ChargeRequested { subscription_id, cents, .. } = *event;
    let gateway = std::env::var("CHARGES_GATEWAY").context("CHARGES_GATEWAY is not set")?;
    if gateway == "fake" {
        return Ok(cents <= 10_000);
    }
    let request = client.post(format!("{gateway}/charges")).header("Idempotency-Key", call.key.to_string());
    let response = request.json(&json!({ "customer": subscription_id, "cents": cents })).send().await?;
    if response.status() == StatusCode::PAYMENT_REQUIRED {
        return Ok(false);
    }
    response.error_for_status()?;
    Ok(true)
}

async fn note_charge(tx: &mut Tx, event: ChargeRequested, is_charged: bool) -> Result<Handled, Failure> {
    let invoice_id = event.invoice_id;
    if is_charged {
        tx.publish(&CardCharged { invoice_id })?;
    } else {
        tx.publish(&CardDeclined { invoice_id })?;
    }
    Ok(Handled::Effect)
}
