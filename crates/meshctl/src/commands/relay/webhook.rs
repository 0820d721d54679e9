//! Posts events to a program over HTTP.

use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::future::BoxFuture;
use mesh::remote::{RepliedEvent, Transport};
use mesh::{Failure, OrReject};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Response, Url, redirect};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::reply;
use super::signature::Signer;
use crate::base::clock;

/// The largest reply with events.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// How much of any other reply is read, for the error's text.
const EXCERPT_BYTES: usize = 500;
/// Below the keep-alive time of common servers, so that no request meets a connection that is being closed.
const IDLE_MAX: Duration = Duration::from_secs(1);
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The delay before an unreachable URL is tried again.
const UNREACHABLE_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Webhook {
    pub(super) client: Client,
    pub(super) url: Url,
    pub(super) signer: Option<Signer>,
    /// While the service's own program is down, all deliveries pause. Any other URL delays only its subscriber.
    pub(super) is_own_program: bool,
    /// Whether the body of a successful reply holds events. Otherwise it is ignored.
    pub(super) reads_events: bool,
}

/// A connection attempt ends before the request's `timeout`, which would use an attempt.
pub(super) fn client(timeout: Duration) -> anyhow::Result<Client> {
    let direct = Client::builder().no_proxy().redirect(redirect::Policy::none());
    let limited = direct.connect_timeout(CONNECT_WITHIN.min(timeout / 2)).pool_idle_timeout(IDLE_MAX);
    limited.build().context("cannot make an HTTP client")
}

impl Webhook {
    async fn post(&self, key: Uuid, event: String) -> Result<Response, Failure> {
        let (id, timestamp) = (key.to_string(), clock::now().as_offset().unix_timestamp());
        let mut request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "application/cloudevents+json");
        if let Some(signer) = &self.signer {
            request = request.header("webhook-signature", signer.sign(&id, timestamp, &event));
        }
        let sent = request.header("webhook-id", id).header("webhook-timestamp", timestamp).body(event).send().await;
        sent.map_err(|error| {
            let is_unreachable = error.is_connect();
            let error = anyhow!(error.without_url()).context("the program did not answer");
            match (is_unreachable, self.is_own_program) {
                (true, true) => Failure::Outage(error),
                (true, false) => Failure::retry_after(UNREACHABLE_DELAY, error),
                // The event may be what crashes the program, so this uses an attempt.
                (false, _) => Failure::Retry(error),
            }
        })
    }
}

impl Transport for Webhook {
    fn send(&self, key: Uuid, event: String) -> BoxFuture<'_, Result<Vec<RepliedEvent>, Failure>> {
        Box::pin(async move {
            let mut response = self.post(key, event).await?;
            let status = response.status();
            if status.is_success() && self.reads_events {
                let body = read(&mut response, REPLY_BYTES_MAX + 1).await.context("the program's reply broke off")?;
                if body.len() > REPLY_BYTES_MAX {
                    return Err(Failure::Reject(anyhow!("the program's reply has more than {REPLY_BYTES_MAX} bytes")));
                }
                return reply::events(response.headers(), &body).or_reject();
            }
            // Reading a short body to its end also frees the connection for the next request.
            let excerpt = read(&mut response, EXCERPT_BYTES).await.unwrap_or_default();
            reply::verdict(status, response.headers(), &excerpt, clock::now().as_offset()).map(|()| Vec::new())
        })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async {
            if self.is_own_program {
                let address = format!("{}:{}", self.url.host_str().unwrap_or_default(), self.url.port().unwrap_or(80));
                TcpStream::connect(&address)
                    .await
                    .with_context(|| format!("the program does not listen on {address}"))?;
            }
            Ok(())
        })
    }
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
