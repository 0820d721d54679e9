//! The client of the bank.

use anyhow::Context;
use marketplace::Share;
use reqwest::{Client, StatusCode};
use uuid::Uuid;

const URL: &str = "PAYOUTS_BANK_URL";

#[derive(Clone)]
pub(crate) struct Bank {
    client: Client,
    /// Optional, because `describe`, `migrate` and a replay never call the bank.
    url: Option<String>,
}

impl Bank {
    pub(crate) fn from_env() -> Self {
        Self { client: Client::new(), url: std::env::var(URL).ok() }
    }

    /// Books a payout or a reversal, once for each `key`. Returns false if the bank declines, and an error if the outcome is unknown.
    pub(crate) async fn book(&self, kind: &str, key: Uuid, share: &Share) -> anyhow::Result<bool> {
        let url = self.url.as_ref().with_context(|| format!("{URL} is not set"))?;
        let request = self.client.post(format!("{url}/{kind}")).header("Idempotency-Key", key.to_string());
        let response = request.json(share).send().await?;
        if response.status() == StatusCode::CONFLICT {
            return Ok(false);
        }
        response.error_for_status()?;
        Ok(true)
    }
}
