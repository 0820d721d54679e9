//! The client of a payment gateway that replays its first response for a repeated `Idempotency-Key`.

use std::time::Duration;

use anyhow::Context;
use reqwest::{Client, Response, StatusCode};
use sagamesh::{Backoff, Policy};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

const URL: &str = "CARDS_GATEWAY_URL";

/// Retries for about an hour, which is well within the day for which gateways remember a key.
pub(crate) const POLICY: Policy = Policy {
    attempts_max: 70,
    backoff: Backoff { first: Duration::from_millis(100), longest: Duration::from_secs(60) },
    timeout: Duration::from_secs(3),
};

#[derive(Clone)]
pub(crate) struct Gateway {
    client: Client,
    /// Optional, because `describe`, `migrate` and a replay never call the gateway.
    url: Option<String>,
}

/// The outcome of a charge.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Charge {
    Made(String),
    Declined,
    Skipped,
}

#[derive(Deserialize)]
struct Created {
    id: String,
}

impl Gateway {
    pub(crate) fn from_env() -> Self {
        Self { client: Client::new(), url: std::env::var(URL).ok() }
    }

    pub(crate) async fn charge(&self, key: Uuid, booking_id: Uuid, cents: u32) -> anyhow::Result<Charge> {
        let response = self.post("charges", key, &json!({ "reference": booking_id, "cents": cents })).await?;
        if response.status() == StatusCode::PAYMENT_REQUIRED {
            return Ok(Charge::Declined);
        }
        Ok(Charge::Made(response.error_for_status()?.json::<Created>().await?.id))
    }

    pub(crate) async fn refund(&self, key: Uuid, charge: &str) -> anyhow::Result<()> {
        self.post("refunds", key, &json!({ "charge": charge })).await?.error_for_status()?;
        Ok(())
    }

    async fn post(&self, path: &str, key: Uuid, body: &Value) -> anyhow::Result<Response> {
        let url = self.url.as_ref().with_context(|| format!("{URL} is not set"))?;
        Ok(self
            .client
            .post(format!("{url}/{path}"))
            .header("Idempotency-Key", key.to_string())
            .json(body)
            .send()
            .await?)
    }
}
