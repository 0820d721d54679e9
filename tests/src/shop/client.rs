//! The shop's HTTP client: sends a request once, or retries it until the response is final.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use reqwest::header::HeaderMap;
use sagamesh_testkit::wait;
use serde_json::Value;

use super::{Replica, Service, Shop};

/// How long a client retries a request. Longer than any injected fault.
const RETRY_LIMIT: Duration = Duration::from_secs(90);

pub use reqwest::Method;

/// An HTTP request that can be sent repeatedly.
#[derive(Debug, Clone)]
pub struct Request {
    service: Service,
    method: Method,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body as JSON, or null if it is not JSON.
    pub body: Value,
    /// The body as text.
    pub text: String,
}

impl Request {
    /// A request without a body.
    #[must_use]
    pub fn new(service: Service, method: Method, path: impl Into<String>) -> Request {
        Request { service, method, path: path.into(), headers: Vec::new(), body: Vec::new() }
    }

    /// With a JSON body.
    #[must_use]
    pub fn json(self, body: &Value) -> Request {
        self.header("content-type", "application/json").body(body.to_string())
    }

    /// With a body of any bytes.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Request {
        self.body = body.into();
        self
    }

    /// With one more header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Request {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// With an `Idempotency-Key`.
    #[must_use]
    pub fn key(self, key: impl Into<String>) -> Request {
        self.header("idempotency-key", key)
    }
}

impl Reply {
    /// A header as text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Whether the status is 2xx, which includes a replayed response.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether a retry may get another response: after a server error, or while the first request is still running.
    #[must_use]
    pub fn may_change(&self) -> bool {
        self.status >= 500 || self.headers.contains_key("retry-after")
    }

    /// Checks that the response is an RFC 9457 problem document.
    ///
    /// # Errors
    /// When it is not.
    pub fn ensure_problem(&self) -> Result<()> {
        ensure!(self.header("content-type") == Some("application/problem+json"), "{:?}", self.headers);
        let problem = &self.body;
        let complete = ["type", "title", "detail", "instance"].iter().all(|field| problem[field].is_string());
        ensure!(complete && problem["status"] == self.status, "{problem}");
        Ok(())
    }

    /// The JSON body of a successful response.
    ///
    /// # Errors
    /// When the status is not 2xx.
    pub fn success(self) -> Result<Value> {
        if self.is_success() { Ok(self.body) } else { Err(anyhow!("the answer was {}: {}", self.status, self.text)) }
    }
}

impl Shop {
    /// Sends a request once, choosing the replica by round robin.
    ///
    /// # Errors
    /// When there is no answer.
    pub async fn send(&self, request: &Request) -> Result<Reply> {
        let turn = self.turns[request.service as usize].fetch_add(1, Ordering::Relaxed);
        let address = self.in_turn(request.service, turn).address().await?;
        let url = format!("http://{address}{}", request.path);
        let mut sending = self.http.request(request.method.clone(), url).body(request.body.clone());
        for (name, value) in &request.headers {
            sending = sending.header(name, value);
        }
        let response = sending.send().await.with_context(|| format!("{} {}", request.method, request.path))?;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let text = response.text().await?;
        *self.answers.lock().unwrap_or_else(PoisonError::into_inner).entry(status).or_default() += 1;
        Ok(Reply { status, headers, body: serde_json::from_str(&text).unwrap_or_default(), text })
    }

    fn in_turn(&self, service: Service, turn: usize) -> &Replica {
        let running: Vec<&Replica> = self.replicas(service).iter().filter(|replica| !replica.is_frozen()).collect();
        running.get(turn % running.len().max(1)).copied().unwrap_or(self.replica(service))
    }

    /// Retries a request until the response is final, as a careful client does. A mutating request must have an idempotency key.
    ///
    /// # Errors
    /// When there is no final response within a time that exceeds any injected fault.
    pub async fn settle(&self, request: &Request) -> Result<Reply> {
        let awaited = format!("an answer to {} {} of {}", request.method, request.path, request.service);
        let reply = wait::until(&awaited, RETRY_LIMIT, || async {
            match self.send(request).await {
                Ok(reply) if reply.may_change() => Err(format!("{}: {}", reply.status, reply.text)),
                Ok(_) if self.is_answer_lost(request) => Err("the answer was lost".to_owned()),
                Ok(reply) => Ok(reply),
                Err(error) => Err(format!("{error:#}")),
            }
        });
        Ok(reply.await?)
    }

    pub(super) fn lose_answers(&self, of: &[Service]) {
        *self.drop_replies_from.lock().unwrap_or_else(PoisonError::into_inner) = of.to_vec();
    }

    fn is_answer_lost(&self, request: &Request) -> bool {
        request.method != Method::GET
            && self.drop_replies_from.lock().unwrap_or_else(PoisonError::into_inner).contains(&request.service)
    }

    /// A metric of the first replica of a service, summed over its labels.
    ///
    /// # Errors
    /// When the service does not answer.
    pub async fn metric(&self, service: Service, name: &str) -> Result<u64> {
        let text = self.settle(&Request::new(service, Method::GET, "/metrics")).await?.text;
        let samples = text.lines().filter_map(|line| line.rsplit_once(' '));
        let own = samples.filter(|(series, _)| series.split('{').next() == Some(name));
        Ok(own.filter_map(|(_, value)| value.parse::<u64>().ok()).sum())
    }

    /// Returns an idempotency key that is unique within this shop. It has the form of a random UUID, so a repeat gets its reply.
    #[must_use]
    pub fn next_key(&self) -> String {
        format!("00000000-0000-4000-8000-{:012}", self.next_number())
    }
}
