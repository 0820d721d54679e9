//! The outside call. The gateway replays its first response for a repeated `Idempotency-Key`, so a retry charges nothing.

use anyhow::Context;
use billing::{CardCharged, CardDeclined, ChargeRequested};
use mesh::prelude::*;
use reqwest::StatusCode;
use serde_json::json;

#[derive(Default)]
pub(crate) struct ChargeCard(reqwest::Client);

impl CallSubscriber for ChargeCard {
    type Event = ChargeRequested;
    /// Whether the card was charged.
    type Output = bool;
    const NAME: &'static str = "charge-card";
    const PUBLISHES: Publishes = publishes![CardCharged, CardDeclined];

    async fn call(&self, call: Call, received: &Received<ChargeRequested>) -> Result<bool, Failure> {
        let ChargeRequested { subscription_id, cents, .. } = received.event;
        let gateway = std::env::var("CHARGES_GATEWAY").context("CHARGES_GATEWAY is not set")?;
        if gateway == "fake" {
            return Ok(cents <= 10_000);
        }
        let request = self.0.post(format!("{gateway}/charges")).header("Idempotency-Key", call.key.to_string());
        let response = request.json(&json!({ "customer": subscription_id, "cents": cents })).send().await?;
        if response.status() == StatusCode::PAYMENT_REQUIRED {
            return Ok(false);
        }
        response.error_for_status()?;
        Ok(true)
    }

    async fn record(&self, tx: &mut Tx, received: Received<Self::Event>, is_charged: bool) -> Result<Handled, Failure> {
        let invoice_id = received.event.invoice_id;
        if is_charged {
            tx.publish(&CardCharged { invoice_id })?;
        } else {
            tx.publish(&CardDeclined { invoice_id })?;
        }
        Ok(Handled::Effect)
    }
}
