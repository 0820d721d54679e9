//! Defines the orders that benchmarks place, and an HTTP client that retries a refused request with the same idempotency key.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use reqwest::StatusCode;
use reqwest::header::RETRY_AFTER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The price of one unit, in minor units.
pub(crate) const PRICE: i64 = 1_999;
/// The opening balance of each account and the opening stock of each product. No run uses it up.
pub(crate) const PLENTY: i64 = 1_000_000_000;
const CURRENCY: &str = "EUR";
/// How long one request is retried before the benchmark fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The back-off doubles between these bounds, so that refusals cost little CPU.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// The distribution of orders. Order number `n` is one unit of product `n % goods` for customer `n % customers`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Workload {
    pub(crate) customers: u64,
    pub(crate) goods: u64,
}

impl Workload {
    /// Enough customers and products that orders rarely contend for a row.
    pub(crate) const SPREAD: Self = Self { customers: 1_000, goods: 1_000 };

    pub(crate) fn customer(self, number: u64) -> Uuid {
        Uuid::from_u128(u128::from(number % self.customers) + 1)
    }

    pub(crate) fn sku(self, number: u64) -> String {
        format!("bench-{}", number % self.goods)
    }

    pub(crate) fn order(self, number: u64) -> Value {
        let line = json!({ "sku": self.sku(number), "quantity": 1, "unit_price": PRICE });
        json!({ "customer_id": self.customer(number), "currency": CURRENCY, "lines": [line] })
    }
}

/// The id in the mesh's answer to an order.
pub(crate) fn order_id(answer: &[u8]) -> anyhow::Result<Uuid> {
    #[derive(Deserialize)]
    struct Placed {
        order_id: Uuid,
    }
    Ok(serde_json::from_slice::<Placed>(answer).context("the answer has no order_id")?.order_id)
}

/// The outcome of a request and its retries.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// The body of the successful answer; none when the request was dropped after a refusal.
    pub(crate) accepted: Option<Vec<u8>>,
    /// Answers with 503.
    pub(crate) refusals: usize,
    /// Tries that may or may not have had an effect: no answer, another server error, or the key was still in flight.
    pub(crate) failures: usize,
}

enum Answer {
    Accepted(Vec<u8>),
    Refused,
    Failed(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub(crate) http: reqwest::Client,
}

impl Client {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self { http: reqwest::Client::builder().no_proxy().timeout(RETRY_TIMEOUT / 4).build()? })
    }

    /// Retries a request until it is accepted, or is refused too late for a retry before `drop_at`.
    pub(crate) async fn send(
        &self,
        url: &str,
        key: &str,
        body: &Value,
        drop_at: Option<Instant>,
    ) -> anyhow::Result<Exchange> {
        let begun = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut exchange = Exchange::default();
        loop {
            let problem = match self.once(url, key, body).await? {
                Answer::Accepted(body) => return Ok(Exchange { accepted: Some(body), ..exchange }),
                Answer::Refused => {
                    exchange.refusals += 1;
                    // After a failure the order may exist, and only a successful retry returns its id.
                    if exchange.failures == 0 && drop_at.is_some_and(|at| Instant::now() + pause > at) {
                        return Ok(exchange);
                    }
                    StatusCode::SERVICE_UNAVAILABLE.to_string()
                }
                Answer::Failed(problem) => {
                    exchange.failures += 1;
                    problem
                }
            };
            ensure!(begun.elapsed() < RETRY_TIMEOUT, "{url} did not accept a request in {RETRY_TIMEOUT:?}: {problem}");
            // Add jitter, so that requests refused together do not retry together.
            sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn once(&self, url: &str, key: &str, body: &Value) -> anyhow::Result<Answer> {
        let answered = async {
            let response = self.http.post(url).header("Idempotency-Key", key).json(body).send().await?;
            let status = response.status();
            let has_retry_after = response.headers().contains_key(RETRY_AFTER);
            reqwest::Result::Ok((status, has_retry_after, response.bytes().await?))
        };
        let (status, has_retry_after, body) = match answered.await {
            Ok(answered) => answered,
            Err(error) => return Ok(Answer::Failed(format!("{:#}", anyhow::Error::new(error)))),
        };
        let text = || format!("{status} {}", String::from_utf8_lossy(&body));
        Ok(match status {
            StatusCode::SERVICE_UNAVAILABLE => Answer::Refused,
            _ if status.is_success() => Answer::Accepted(body.to_vec()),
            _ if status.is_server_error() || has_retry_after => Answer::Failed(text()),
            _ => bail!("{url} rejected a request: {}", text()),
        })
    }
}
