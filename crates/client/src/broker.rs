//! The connection to NATS as the operator.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use async_nats::jetstream::{self, context::ContextBuilder};
use async_nats::{Client, ConnectOptions, Event, HeaderMap, Message, Request};
use cli_base::outcome::Failure;
use cli_base::output::{Escaped, say};
use futures_util::StreamExt;
use project::permissions::inbox_prefix;
use protocol::nats::Api;
use sagamesh::nats_login::Credentials;
use sagamesh::patience;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::broadcast::{self, error::RecvError};

use crate::target::{Target, servers};

/// The timeout of a request. It is generous because a service under load, or during a leader election, takes seconds.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(8);

/// How many permission violations are buffered for a slow request.
const REFUSALS_KEPT: usize = 64;

/// A NATS connection that tracks the server's permission violations.
#[derive(Debug, Clone)]
pub struct Broker {
    /// The core NATS client.
    pub client: Client,
    /// The JetStream context.
    pub jetstream: jetstream::Context,
    /// The mesh's name in confirmation prompts.
    pub mesh: String,
    /// The server's permission violations. They are the only sign of a refused request, which never gets a reply.
    refusals: broadcast::Sender<String>,
    api: Api,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// JetStream or a service replied with an error.
    #[error("{} ({code})", Escaped(description))]
    Api {
        /// The service's error code, or JetStream's `err_code`.
        code: u64,
        /// The error message of the reply.
        description: String,
    },
    /// The server refused the publish or the subscription.
    #[error("the server refused it: {0}")]
    Refused(String),
    /// The subject has no responders.
    #[error("nobody answers on {0}")]
    NobodyListens(String),
    /// The request timed out, or the connection was lost.
    #[error("no answer on {subject}: {why}")]
    NoAnswer {
        /// The request's subject.
        subject: String,
        /// The NATS client's error.
        why: String,
    },
    /// This build cannot parse the reply.
    #[error("cannot parse the reply on {subject}: {why}")]
    Unreadable {
        /// The request's subject.
        subject: String,
        /// The parse error.
        why: String,
    },
}

impl RequestError {
    /// Converts the `error` field of a JetStream reply.
    pub(crate) fn of_api(error: &Value) -> Self {
        Self::Api {
            code: error["err_code"].as_u64().unwrap_or_default(),
            description: error["description"].as_str().unwrap_or_default().to_owned(),
        }
    }

    /// Whether the stream or consumer does not exist.
    pub fn is_not_found(&self) -> bool {
        const STREAM_NOT_FOUND: u64 = 10_059;
        const CONSUMER_NOT_FOUND: u64 = 10_014;
        matches!(self, Self::Api { code: STREAM_NOT_FOUND | CONSUMER_NOT_FOUND, .. })
    }

    /// Whether the stream has no such message.
    pub fn is_no_message(&self) -> bool {
        const NO_MESSAGE_FOUND: u64 = 10_037;
        matches!(self, Self::Api { code: NO_MESSAGE_FOUND, .. })
    }

    /// Whether the server denied permission, so that a retry cannot succeed.
    pub fn is_refused(&self) -> bool {
        matches!(self, Self::Refused(_))
    }

    /// Whether a cluster has no leader yet, or too few servers for the replicas.
    pub fn is_unavailable(&self) -> bool {
        const CLUSTER_INCOMPLETE: u64 = 10_004;
        const NO_PEERS: u64 = 10_005;
        const TEMPORARILY_UNAVAILABLE: u64 = 10_008;
        matches!(self, Self::Api { code: CLUSTER_INCOMPLETE | NO_PEERS | TEMPORARILY_UNAVAILABLE, .. })
    }

    /// Whether JetStream is not enabled for this account.
    pub fn is_not_enabled(&self) -> bool {
        const NOT_ENABLED: u64 = 10_076;
        const NOT_ENABLED_FOR_ACCOUNT: u64 = 10_039;
        matches!(self, Self::NobodyListens(_) | Self::Api { code: NOT_ENABLED | NOT_ENABLED_FOR_ACCOUNT, .. })
    }

    /// Converts this to a command's error, with `doing` as its context.
    pub fn during(self, doing: impl Display) -> anyhow::Error {
        match self {
            Self::Api { .. } | Self::Refused(_) | Self::Unreadable { .. } => {
                anyhow::Error::new(self).context(doing.to_string())
            }
            Self::NobodyListens(_) | Self::NoAnswer { .. } => Failure::unreachable(format!("{doing}: {self}")),
        }
    }
}

impl Broker {
    /// Connects as `user`, with the target's credentials.
    ///
    /// # Errors
    /// A usage error for unreadable credentials or an invalid address; unreachable when no server accepts the
    /// connection.
    pub async fn connect(target: &Target, user: &str) -> anyhow::Result<Self> {
        Self::connect_with(target, user, || say("the connection to NATS is lost; reconnecting")).await
    }

    /// Like `connect`, and calls `on_loss` whenever the connection is lost.
    pub async fn connect_with(target: &Target, user: &str, on_loss: fn()) -> anyhow::Result<Self> {
        let refusals = broadcast::Sender::new(REFUSALS_KEPT);
        let report = refusals.clone();
        let api =
            Api::of_servers(&target.nats_url).map_err(|why| Failure::usage(format!("the address of NATS: {why}")))?;
        let options = secured(options(target.credentials.as_deref())?, target)
            .await?
            .name("meshctl")
            // A server advertised without an address would block reconnects. To fail over, list the other servers in the URL.
            .ignore_discovered_servers()
            .custom_inbox_prefix(inbox_prefix(user))
            .connection_timeout(patience::limit(ANSWER_WITHIN))
            .request_timeout(Some(patience::limit(ANSWER_WITHIN)))
            .event_callback(move |event| {
                match event {
                    Event::ServerError(error) => {
                        // Sending fails when no request is in flight, which is harmless.
                        let _ = report.send(error.to_string());
                    }
                    // Otherwise a command that follows events would hang silently, for instance when a port forward ends.
                    Event::Disconnected => on_loss(),
                    _ => {}
                }
                std::future::ready(())
            });
        let client = options.connect(servers(&target.nats_url)?).await.map_err(|error| {
            Failure::unreachable(format!("cannot connect to NATS at {} ({}): {error}", target.nats_url, target.origin))
        })?;
        let jetstream = ContextBuilder::new()
            .timeout(patience::limit(ANSWER_WITHIN))
            .api_prefix(api.prefix())
            .build(client.clone());
        Ok(Self { client, jetstream, mesh: target.name().to_owned(), refusals, api })
    }

    /// The JetStream domain that the address names, if any.
    pub fn domain(&self) -> Option<&str> {
        self.api.domain()
    }

    /// Sends a request and waits for the reply or a permission violation.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn request(&self, subject: &str, body: Vec<u8>) -> Result<Vec<u8>, RequestError> {
        self.request_with_headers(subject, HeaderMap::new(), body).await
    }

    /// Like [`Broker::request`], with headers.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn request_with_headers(
        &self,
        subject: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, RequestError> {
        let mut request = Request::new().payload(body.into());
        if !headers.is_empty() {
            request = request.headers(headers);
        }
        // Subscribe before sending, so that no permission violation is missed.
        let refusals = self.refusals.subscribe();
        tokio::select! {
            answer = self.client.send_request(subject.to_owned(), request) => match answer {
                Ok(message) => match service_error(&message) {
                    Some(error) => Err(error),
                    None => Ok(message.payload.into()),
                },
                Err(error) if error.kind() == async_nats::RequestErrorKind::NoResponders => {
                    Err(RequestError::NobodyListens(subject.to_owned()))
                }
                Err(error) => Err(RequestError::NoAnswer { subject: subject.to_owned(), why: error.to_string() }),
            },
            refusal = refusal_of(subject, refusals) => Err(RequestError::Refused(refusal)),
        }
    }

    /// Collects the messages on a subject for a while. A subscription that the server refuses is an error, and not silence.
    pub(crate) async fn listen(&self, subject: &str, duration: Duration) -> Result<Vec<Message>, RequestError> {
        let refusals = self.refusals.subscribe();
        let messages = self.client.subscribe(subject.to_owned()).await;
        let messages =
            messages.map_err(|error| RequestError::NoAnswer { subject: subject.to_owned(), why: error.to_string() })?;
        tokio::select! {
            messages = messages.take_until(tokio::time::sleep(duration)).collect() => Ok(messages),
            refusal = refusal_of(subject, refusals) => Err(RequestError::Refused(refusal)),
        }
    }

    /// Calls the JetStream API. `subject` omits the prefix `$JS.API.`.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn api<B: Serialize + Sync>(&self, subject: &str, body: &B) -> Result<Value, RequestError> {
        self.api_as(subject, body).await
    }

    /// Like [`Broker::api`], with a typed reply.
    pub async fn api_as<A: DeserializeOwned>(
        &self,
        subject: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<A, RequestError> {
        let subject = format!("{}.{subject}", self.api.prefix());
        let unreadable =
            |error: serde_json::Error| RequestError::Unreadable { subject: subject.clone(), why: error.to_string() };
        let body = serde_json::to_vec(body).map_err(unreadable)?;
        let answer: Value = serde_json::from_slice(&self.request(&subject, body).await?).map_err(unreadable)?;
        match answer.get("error") {
            None => serde_json::from_value(answer).map_err(unreadable),
            Some(error) => Err(RequestError::of_api(error)),
        }
    }
}

/// The error in a service's reply, if any. The NATS services framework puts it in headers.
pub fn service_error(message: &Message) -> Option<RequestError> {
    let headers = message.headers.as_ref()?;
    let description = headers.get("Nats-Service-Error")?.to_string();
    let code = headers.get("Nats-Service-Error-Code").and_then(|code| code.as_str().parse().ok()).unwrap_or_default();
    Some(RequestError::Api { code, description })
}

/// Waits until the server refuses the publish to `subject`, or the subscription that would take the reply.
async fn refusal_of(subject: &str, mut refusals: broadcast::Receiver<String>) -> String {
    let quoted = format!("\"{subject}\"");
    loop {
        match refusals.recv().await {
            Ok(refusal) if refusal.contains(&quoted) || refusal.contains("Subscription") => return refusal,
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            // The client is gone, and with it the request.
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

/// Reads a file of NATS credentials.
///
/// # Errors
/// A usage error when it is missing or has none of the known forms.
pub fn credentials(path: &Path) -> anyhow::Result<Credentials> {
    Credentials::read(path).map_err(|error| Failure::usage(format!("{:#}", anyhow::Error::new(error))))
}

/// Reads the file only once, because it may be a pipe.
fn options(path: Option<&Path>) -> anyhow::Result<ConnectOptions> {
    let Some(path) = path else { return Ok(ConnectOptions::new()) };
    let credentials = credentials(path)?;
    Ok(ConnectOptions::with_auth_callback(move |nonce| std::future::ready(credentials.answer(&nonce))))
}

async fn secured(options: ConnectOptions, target: &Target) -> anyhow::Result<ConnectOptions> {
    if target.tls.nats_cert.is_some() != target.tls.nats_key.is_some() {
        return Err(Failure::usage("--nats-cert and --nats-key go together"));
    }
    let tls = target.tls.files();
    tls.check().map_err(|error| Failure::usage(error.to_string()))?;
    // An address with a secret is refused before anything connects to it.
    servers(&target.nats_url)?;
    let is_first = tls.comes_first(&target.nats_url).await.unwrap_or(false);
    tls.secure(options, is_first).map_err(|error| Failure::usage(format!("{:#}", anyhow::Error::new(error))))
}
