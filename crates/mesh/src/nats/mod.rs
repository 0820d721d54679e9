//! The connection to NATS: one client per process, which [leaves a server](failover) that does not answer for JetStream.
//! Acknowledgements use a separate connection.

mod acks;
mod answer;
pub(crate) mod batch;
pub(crate) mod bucket;
mod certificates;
pub(crate) mod credentials;
mod events;
mod failover;
mod fit;
pub(crate) mod method;
mod probe;
pub(crate) mod replies;
pub(crate) mod stream;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::jetstream::context::ContextBuilder;
use async_nats::{Client, ConnectOptions, ServerAddr, jetstream};
use protocol::nats::Api;
use tokio::sync::{Mutex, watch};

use crate::base::clock::SharedClock;
use crate::base::config::{NatsTls, ProcessConfig, without_secret};
use crate::base::context::ServiceContext;
use crate::base::patience;

pub(crate) use acks::AckConnection;
pub(crate) use answer::{passes, server_error};
pub(crate) use credentials::CredentialsError;
pub(crate) use events::{BrokerEvents, Since};
use failover::Failover;
pub(crate) use fit::fit;
pub(crate) use probe::round_trip;

/// The name of the JetStream stream that carries all events.
pub const STREAM: &str = "EVT";

/// How long a publish waits for its acknowledgement, and an API call for its answer.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a round trip to the server may take.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_secs(2);

/// Publishes in flight before `send_publish` makes its caller wait.
const ACKS_IN_FLIGHT_MAX: usize = 2_048;

/// The broker's address and the credentials for it.
#[derive(Debug, Clone)]
pub(crate) struct BrokerOptions {
    pub(crate) url: String,
    /// The file with the credentials. It is read again at every connect, so that a rotated file takes effect.
    pub(crate) credentials: Option<PathBuf>,
    /// Read at every connect as well.
    pub(crate) tls: NatsTls,
}

impl BrokerOptions {
    pub(crate) fn of(config: &ProcessConfig) -> Self {
        Self { url: config.nats_url.clone(), credentials: config.nats_creds.clone(), tls: config.nats_tls.clone() }
    }

    /// Returns connect options with the credentials and TLS settings. [`NatsTls::comes_first`] finds out `is_tls_first`.
    fn identity(&self, is_tls_first: bool) -> Result<ConnectOptions, CredentialsError> {
        let options = match &self.credentials {
            Some(path) => credentials::connect_options(path)?,
            None => ConnectOptions::new(),
        };
        self.tls.secure(options, is_tls_first)
    }

    /// Logs in once. Discovered servers are left to the long-lived client.
    async fn try_login(&self, is_tls_first: bool) -> Result<(), BrokerError> {
        let tried = self.identity(is_tls_first)?.ignore_discovered_servers().connect(servers(&self.url)?).await;
        tried.map(drop).map_err(|source| BrokerError::Connect { url: without_secret(&self.url), source })
    }

    /// Returns the options that all clients of a process share.
    fn client(&self, context: &ServiceContext, is_tls_first: bool) -> Result<ConnectOptions, CredentialsError> {
        Ok(self
            .identity(is_tls_first)?
            // Replies and pulled messages of one service are never visible to another.
            .custom_inbox_prefix(format!("_INBOX_{}", context.name))
            .ping_interval(Duration::from_secs(5))
            .connection_timeout(patience::limit(Duration::from_secs(5)))
            .request_timeout(Some(patience::limit(ACK_TIMEOUT))))
    }
}

/// The process's connection to NATS.
///
/// `async_nats` reconnects automatically, but does not notice when its own connection task has died. [`Broker::watch`] then
/// creates one new client for all callers.
#[derive(Debug)]
pub(crate) struct Broker {
    options: BrokerOptions,
    context: Arc<ServiceContext>,
    events: Arc<BrokerEvents>,
    failover: Arc<Failover>,
    current: watch::Sender<Connection>,
    replacing: Mutex<()>,
    /// Whether the servers expect the TLS handshake before they send anything.
    is_tls_first: AtomicBool,
    certificates: certificates::Schedule,
}

/// A client and its generation.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) jetstream: jetstream::Context,
    /// For the requests that do not go through `jetstream`.
    pub(crate) api: Api,
    pub(crate) generation: u64,
}

/// Why no client could be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerError {
    #[error("connect to NATS at {url}")]
    Connect { url: String, source: async_nats::ConnectError },
    #[error("`{url}` is not a NATS address")]
    Address { url: String, source: std::io::Error },
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

impl BrokerError {
    /// Whether no server has answered. Any other error stays until the configuration changes.
    pub(crate) fn is_outage(&self) -> bool {
        use async_nats::ConnectErrorKind::{Dns, Io, TimedOut};
        let Self::Connect { source, .. } = self else { return false };
        // The client reports a refused certificate as an error of input and output.
        let io_error = std::error::Error::source(source).and_then(|cause| cause.downcast_ref());
        matches!(source.kind(), Dns | Io | TimedOut) && io_error.and_then(tls::error_of).is_none()
    }
}

impl Broker {
    /// Creates a client. An unreachable server is not an error: the client keeps trying, and the service accepts work meanwhile
    /// (its events wait in the outbox). An unreadable credentials file is an error.
    pub(crate) async fn connect(
        options: BrokerOptions,
        context: Arc<ServiceContext>,
    ) -> Result<Arc<Self>, BrokerError> {
        let events = Arc::new(BrokerEvents::default());
        let is_tls_first = options.tls.comes_first(&options.url).await.unwrap_or(false);
        let failover = Arc::new(Failover::new(&context.clock));
        let connection = open(&options, &context, &events, &failover, 0, is_tls_first).await?;
        let (current, _) = watch::channel(connection);
        Ok(Arc::new(Self {
            options,
            context,
            events,
            failover,
            current,
            replacing: Mutex::new(()),
            is_tls_first: AtomicBool::new(is_tls_first),
            certificates: certificates::Schedule::default(),
        }))
    }

    /// Like [`Broker::connect`], but fails with the reason if the server is unreachable or rejects the client. For checks.
    pub(crate) async fn connect_now(
        options: BrokerOptions,
        context: Arc<ServiceContext>,
    ) -> Result<Arc<Self>, BrokerError> {
        options.try_login(options.tls.comes_first(&options.url).await.unwrap_or(false)).await?;
        let broker = Self::connect(options, context).await?;
        // If the server has gone down since, the next request reports that.
        let _ = tokio::time::timeout(ACK_TIMEOUT, broker.events.connected()).await;
        Ok(broker)
    }

    fn is_tls_first(&self) -> bool {
        self.is_tls_first.load(Ordering::Acquire)
    }

    /// Looks into why the client is not connected, which it does not tell. Returns the error if a server turns away a process that
    /// none has admitted yet.
    pub(crate) async fn refusal(&self) -> Option<BrokerError> {
        // The servers may have been down at the start, or have changed their setting since.
        if let Some(is_first) = self.options.tls.comes_first(&self.options.url).await
            && self.is_tls_first.swap(is_first, Ordering::AcqRel) != is_first
            && let Err(error) = self.replace(self.connection().generation).await
        {
            self.is_tls_first.store(!is_first, Ordering::Release);
            return Some(error);
        }
        if self.events.was_connected() {
            return None;
        }
        let tried = tokio::time::timeout(ACK_TIMEOUT, self.options.try_login(self.is_tls_first())).await;
        tried.ok()?.err().filter(|error| !error.is_outage())
    }

    /// The client in use.
    pub(crate) fn connection(&self) -> Connection {
        self.current.borrow().clone()
    }

    /// The client's recorded events.
    pub(crate) fn events(&self) -> &Arc<BrokerEvents> {
        &self.events
    }

    /// Replaces and closes the client of `generation`, unless another caller already has. This counts as a lost connection,
    /// because the old client's disconnects are no longer recorded.
    async fn replace(&self, generation: u64) -> Result<(), BrokerError> {
        let _one_at_a_time = self.replacing.lock().await;
        if self.current.borrow().generation != generation {
            return Ok(());
        }
        tracing::warn!(generation, "replacing the NATS client");
        let was_connected = self.events.is_connected();
        self.events.listen_to(generation + 1, false);
        match open(&self.options, &self.context, &self.events, &self.failover, generation + 1, self.is_tls_first())
            .await
        {
            Ok(connection) => {
                let old = self.current.send_replace(connection).client;
                // Any remaining clone or subscription would keep it open. It may not take the command for a while.
                tokio::spawn(async move { old.drain().await });
                // Count only after the swap, so that a task that sees the new count also gets the new client.
                self.events.count_disconnect();
                Ok(())
            }
            Err(error) => {
                // For example, the credentials file is being written. The old client stays in use.
                self.events.listen_to(generation, was_connected);
                Err(error)
            }
        }
    }

    /// Waits until the client of `generation` has been replaced.
    pub(crate) async fn replaced(&self, generation: u64) {
        // The sender lives as long as `self`.
        let _ = self.current.subscribe().wait_for(|connection| connection.generation > generation).await;
    }

    /// Goes to another server, because this one announced that it shuts down.
    pub(crate) async fn leave_server(&self) {
        if let Err(error) = self.connection().client.force_reconnect().await {
            tracing::warn!(%error, "the client did not leave the server that shuts down");
        }
    }
}

/// The servers of a cluster, separated by commas.
fn servers(urls: &str) -> Result<Vec<ServerAddr>, BrokerError> {
    let supported = |server: ServerAddr| {
        // The client would open a plain connection instead, even for `wss://`.
        if server.is_websocket() && !cfg!(feature = "websockets") {
            return Err(std::io::Error::other("this program was built without the feature `websockets` of `sagamesh`"));
        }
        Ok(server)
    };
    let address = |url: &str| {
        url.parse().and_then(supported).map_err(|source| BrokerError::Address { url: without_secret(url), source })
    };
    urls.split(',').map(str::trim).filter(|url| !url.is_empty()).map(address).collect()
}

async fn open(
    options: &BrokerOptions,
    context: &ServiceContext,
    events: &Arc<BrokerEvents>,
    failover: &Arc<Failover>,
    generation: u64,
    is_tls_first: bool,
) -> Result<Connection, BrokerError> {
    let api = Api::of_servers(&options.url).map_err(|why| BrokerError::Address {
        url: without_secret(&options.url),
        source: std::io::Error::other(why),
    })?;
    let jitter = Arc::clone(&context.clock);
    let seen = Arc::clone(events);
    let chooser = Arc::clone(failover);
    let client = options
        .client(context, is_tls_first)?
        .name(format!("{}/{}", context.name, context.instance))
        .reconnect_delay_callback(move |attempts| reconnect_delay(attempts, &jitter))
        .reconnect_to_server_callback(move |pool, _| std::future::ready(chooser.choose(&pool)))
        .event_callback(move |event| {
            seen.record(generation, &event);
            std::future::ready(())
        })
        .retry_on_initial_connect()
        .connect(failover.with_known(servers(&options.url)?))
        .await
        .map_err(|source| BrokerError::Connect { url: without_secret(&options.url), source })?;
    let jetstream = ContextBuilder::new()
        .timeout(patience::limit(ACK_TIMEOUT))
        .api_prefix(api.prefix())
        .max_ack_inflight(ACKS_IN_FLIGHT_MAX)
        .build(client.clone());
    Ok(Connection { client, jetstream, api, generation })
}

/// Backs off from 200 ms to 1 s, jittered down to half: clients do not reconnect in one wave, and events do not wait long once
/// the server is back.
fn reconnect_delay(attempts: usize, clock: &SharedClock) -> Duration {
    let backoff = crate::Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(1) };
    crate::base::clock::jittered(backoff.delay(u32::try_from(attempts).unwrap_or(u32::MAX)), &**clock)
}

#[cfg(test)]
mod tests;
