//! Posts events to a program over HTTP.

mod exposure;
mod health;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use cli_base::clock;
use futures_util::future::BoxFuture;
use reqwest::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, StatusCode, Url, redirect};
use sagamesh::remote::{Answer, ClosedConnection, Post, ProgramHealth, ReplyEvent, Transport};
use sagamesh::{Failure, OrReject};
use tokio::net::TcpStream;
use tokio::time::Instant;
use uuid::Uuid;

use crate::signature::Signer;
use crate::{events, reply};
pub(crate) use health::health_of;

/// The largest reply with events.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// How much of any other reply is read, for the error's text.
const EXCERPT_BYTES: usize = 500;
/// Below the keep-alive time of common servers, so that few requests meet a connection that is being closed.
const IDLE_MAX: Duration = Duration::from_secs(1);
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The delay before an unreachable URL is tried again.
const UNREACHABLE_DELAY: Duration = Duration::from_secs(5);

pub(crate) struct Webhook {
    pub(crate) clients: Clients,
    pub(crate) url: Url,
    pub(crate) signer: Option<Signer>,
    /// While the service's own program is down, all deliveries pause. Any other URL delays only its subscriber.
    pub(crate) is_own_program: bool,
    /// That of the service's own program, outside a replay.
    pub(crate) health: Option<Arc<ProgramHealth>>,
    /// Whether the body of a successful reply must hold events. Otherwise they are read only so that none is dropped unnoticed.
    pub(crate) expects_events: bool,
}

pub(crate) struct Clients {
    pooled: Client,
    /// Opens a connection for each request.
    pub(crate) unpooled: Client,
    /// When a connection last returned to the pool.
    pooled_at: Mutex<Option<Instant>>,
}

impl Clients {
    /// A connection attempt ends before the request's `timeout`, which would use an attempt.
    pub(crate) fn new(timeout: Duration) -> anyhow::Result<Self> {
        let client = |idle_connections| {
            let limited = direct().connect_timeout(CONNECT_WITHIN.min(timeout / 2)).pool_idle_timeout(IDLE_MAX);
            limited.pool_max_idle_per_host(idle_connections).build().context("cannot make an HTTP client")
        };
        Ok(Self { pooled: client(usize::MAX)?, unpooled: client(0)?, pooled_at: Mutex::default() })
    }

    fn pooled_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pooled_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn returned(&self, is_pooled: bool) {
        if is_pooled {
            *self.pooled_at() = Some(Instant::now());
        }
    }

    /// Whether a request that began then may have got a used connection. The client does not tell, so this errs towards yes.
    fn may_have_reused(&self, begun: Instant) -> bool {
        self.pooled_at().is_some_and(|at| begun < at + 2 * IDLE_MAX)
    }
}

fn direct() -> ClientBuilder {
    Client::builder().no_proxy().redirect(redirect::Policy::none())
}

/// Adds a body, with the headers of Standard Webhooks.
fn signed(request: RequestBuilder, signer: Option<&Signer>, key: Uuid, body: String) -> RequestBuilder {
    let id = key.to_string();
    let timestamp = clock::now().as_offset().unix_timestamp();
    let request = match signer {
        Some(signer) => request.header("webhook-signature", signer.sign(&id, timestamp, &body)),
        None => request,
    };
    // Without `Accept-Encoding`, a server may choose any compression.
    request
        .header(ACCEPT_ENCODING, "identity")
        .header("webhook-id", id)
        .header("webhook-timestamp", timestamp)
        .body(body)
}

fn address(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port().unwrap_or(80))
}

async fn connect(url: &Url) -> anyhow::Result<TcpStream> {
    let address = address(url);
    TcpStream::connect(&address).await.with_context(|| format!("the program does not listen on {address}"))
}

/// The URL of a program's path. `Url::join` would take a path that begins with two slashes for another host.
pub(crate) fn below(program: &Url, path: &str) -> anyhow::Result<Url> {
    Ok(format!("{}{path}", program.as_str().trim_end_matches('/')).parse()?)
}

impl Webhook {
    /// Posts to a path below its URL, and reads the whole body of a success.
    pub(crate) async fn ask(&self, path: &str, media_type: &'static str, post: Post) -> Result<Answer, Failure> {
        let is_pooled = !post.is_resend;
        let mut response = self.request(below(&self.url, path)?, media_type, post).await?;
        let status = response.status();
        let body = match status.is_success() {
            true => whole_body(&mut response).await,
            false => verdict(response).await.map(|()| Vec::new()),
        };
        self.clients.returned(is_pooled);
        Ok(Answer { status: status.as_u16(), body: body.map_err(|failure| self.of_library(status, failure)) })
    }

    /// What a library's response means, if that is part of another.
    pub(crate) fn failure(&self, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Option<Failure> {
        let excerpt = body.get(..EXCERPT_BYTES).unwrap_or(body);
        let failure = reply::verdict(status, headers, excerpt, clock::now().as_offset()).err()?;
        Some(self.of_library(status, failure))
    }

    /// A library's 503 is an outage, so the delivery keeps its place in its key's order. A replay checks no health, and
    /// waits out no outage.
    fn of_library(&self, status: StatusCode, failure: Failure) -> Failure {
        let is_unavailable = status == StatusCode::SERVICE_UNAVAILABLE && failure.requested_delay().is_some();
        match is_unavailable && self.health.is_some() {
            true => Failure::Outage(anyhow!("{failure}")),
            false => failure,
        }
    }

    async fn request(&self, url: Url, media_type: &'static str, post: Post) -> Result<Response, Failure> {
        let Post { key, event, trace, is_resend, .. } = post;
        let client = if is_resend { &self.clients.unpooled } else { &self.clients.pooled };
        let mut request = client.post(url).header(CONTENT_TYPE, media_type);
        let (parent, state) = trace.map(|trace| (trace.traceparent, trace.tracestate)).unzip();
        for (name, value) in [("traceparent", parent), ("tracestate", state.flatten())] {
            // Another producer's trace may be no valid header, and must not stop the delivery.
            if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
                request = request.header(name, value);
            }
        }
        let begun = Instant::now();
        let sent = signed(request, self.signer.as_ref(), key, event).send().await;
        sent.map_err(|error| self.unanswered(error, is_resend, begun))
    }

    fn unanswered(&self, error: reqwest::Error, is_resend: bool, begun: Instant) -> Failure {
        let is_unreachable = error.is_connect();
        let error = anyhow!(error.without_url());
        if !is_resend && !is_unreachable && self.clients.may_have_reused(begun) {
            return Failure::Retry(error.context(ClosedConnection));
        }
        let error = error.context("the program did not answer");
        match (is_unreachable && !is_resend, self.is_own_program) {
            (true, true) => Failure::Outage(error),
            (true, false) => Failure::retry_after(UNREACHABLE_DELAY, error),
            // The event may be what crashes the program, so this uses an attempt, also if the resend finds the program gone.
            (false, _) => Failure::Retry(error),
        }
    }

    async fn interpret(&self, response: Response) -> Result<Vec<ReplyEvent>, Failure> {
        if !response.status().is_success() {
            return verdict(response).await.map(|()| Vec::new());
        }
        let events = events_of(response).await;
        if self.expects_events { events } else { Ok(events.unwrap_or_default()) }
    }
}

impl Transport for Webhook {
    fn post(&self, post: Post) -> BoxFuture<'_, Result<Vec<ReplyEvent>, Failure>> {
        Box::pin(async move {
            let is_pooled = !post.is_resend;
            let response = self.request(self.url.clone(), "application/cloudevents+json", post).await?;
            let replied = self.interpret(response).await;
            self.clients.returned(is_pooled);
            replied
        })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async {
            if let Some(problem) = self.health.as_ref().and_then(|health| health.problem()) {
                bail!(problem);
            }
            // The latest check may be older than the program's end.
            if self.is_own_program {
                connect(&self.url).await?;
            }
            Ok(())
        })
    }

    fn health(&self) -> Option<&Arc<ProgramHealth>> {
        self.health.as_ref()
    }
}

async fn verdict(mut response: Response) -> Result<(), Failure> {
    // Reading a short body to its end also frees the connection for the next request.
    let excerpt = read(&mut response, EXCERPT_BYTES).await.unwrap_or_default();
    reply::verdict(response.status(), response.headers(), &excerpt, clock::now().as_offset())
}

async fn events_of(mut response: Response) -> Result<Vec<ReplyEvent>, Failure> {
    let body = whole_body(&mut response).await?;
    events::read(response.headers(), &body).or_reject()
}

async fn whole_body(response: &mut Response) -> Result<Vec<u8>, Failure> {
    let body = read(response, REPLY_BYTES_MAX + 1).await.context("the program's reply broke off")?;
    if body.len() > REPLY_BYTES_MAX {
        return Err(Failure::Reject(anyhow!("the program's reply has more than {REPLY_BYTES_MAX} bytes")));
    }
    Ok(body)
}

/// Reads at most `limit` bytes of the body.
async fn read(response: &mut Response, limit: usize) -> reqwest::Result<Vec<u8>> {
    let mut body = Vec::new();
    while body.len() < limit
        && let Some(chunk) = response.chunk().await.map_err(reqwest::Error::without_url)?
    {
        body.extend_from_slice(&chunk[..chunk.len().min(limit - body.len())]);
    }
    Ok(body)
}
