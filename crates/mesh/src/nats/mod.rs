//! The connection to NATS: one client per process, its events, its replacement when it dies silently.
//! Acknowledgements have a connection of their own.

mod acks;
mod answer;
pub(crate) mod batch;
pub(crate) mod bucket;
mod certificates;
mod credentials;
mod events;
mod fit;
mod marked_tls;
pub(crate) mod method;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::jetstream::context::ContextBuilder;
use async_nats::{Client, ConnectOptions, RequestErrorKind, ServerAddr, jetstream};
use nats_rules::Api;
use tokio::sync::{Mutex, watch};

use crate::base::clock::SharedClock;
use crate::base::config::{NatsTls, ProcessConfig, without_secret};
use crate::base::context::ServiceContext;

pub(crate) use acks::AckConnection;
pub(crate) use answer::{passes, server_error};
pub(crate) use credentials::CredentialsError;
pub(crate) use events::{BrokerEvents, Since};
pub(crate) use fit::fit;

/// The name of the JetStream stream that carries all events.
pub const STREAM: &str = "EVT";

/// How long a publish waits for its acknowledgement, and an API call for its answer.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a round trip to the server may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// Publishes in flight before `send_publish` makes its caller wait.
const ACKS_IN_FLIGHT_MAX: usize = 2_048;

/// Where the broker is and who we are there.
#[derive(Debug, Clone)]
pub(crate) struct BrokerOptions {
    pub(crate) url: String,
    /// `.creds` file or bare nkey seed; read again at every connect, so that a rotated file takes effect.
    pub(crate) credentials: Option<PathBuf>,
    /// Read at every connect as well.
    pub(crate) tls: NatsTls,
}

impl BrokerOptions {
    pub(crate) fn of(config: &ProcessConfig) -> Self {
        Self { url: config.nats_url.clone(), credentials: config.nats_creds.clone(), tls: config.nats_tls.clone() }
    }

    /// Who we are and whom we trust.
    fn identity(&self) -> Result<ConnectOptions, CredentialsError> {
        let mut options = match &self.credentials {
            Some(path) => credentials::connect_options(path)?,
            None => ConnectOptions::new(),
        };
        if let Some(authorities) = &self.tls.ca {
            options = options.add_root_certificates(authorities.clone());
        }
        if let Some((certificate, key)) = &self.tls.client {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        if let Some(marked) = self.tls.for_marked_files() {
            options = options.tls_client_config(marked);
        }
        // Whoever names files of TLS must not speak without it because of a slip in the address.
        Ok(options.require_tls(self.tls.is_wanted()))
    }

    /// What every client of a process has in common.
    fn client(&self, context: &ServiceContext) -> Result<ConnectOptions, CredentialsError> {
        Ok(self
            .identity()?
            // Replies and pulled messages of one service are never visible to another.
            .custom_inbox_prefix(format!("_INBOX_{}", context.name))
            .ping_interval(Duration::from_secs(5))
            .connection_timeout(Duration::from_secs(5))
            .request_timeout(Some(ACK_TIMEOUT)))
    }
}

/// The process's connection to NATS.
///
/// `async_nats` reconnects by itself; what it cannot do is notice that its own connection task has died. [`Broker::replace`]
/// makes a new client then, once for all that ask.
#[derive(Debug)]
pub(crate) struct Broker {
    options: BrokerOptions,
    context: Arc<ServiceContext>,
    events: Arc<BrokerEvents>,
    current: watch::Sender<Connection>,
    replacing: Mutex<()>,
    /// Whether servers that others tell of are left out, because one of them has no address.
    named_only: AtomicBool,
    certificates: certificates::Schedule,
}

/// A client and which one in a row it is.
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
    #[error("`{url}` is no NATS address")]
    Address { url: String, source: std::io::Error },
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
}

impl Broker {
    /// Makes a client. An unreachable server is no error: the client keeps trying, and the service accepts work meanwhile
    /// (its facts wait in the outbox). An unreadable credentials file is.
    pub(crate) async fn connect(
        options: BrokerOptions,
        context: Arc<ServiceContext>,
    ) -> Result<Arc<Self>, BrokerError> {
        let events = Arc::new(BrokerEvents::default());
        let connection = open(&options, &context, &events, 0, false).await?;
        let (current, _) = watch::channel(connection);
        let (replacing, named_only) = (Mutex::new(()), AtomicBool::new(false));
        Ok(Arc::new(Self {
            options,
            context,
            events,
            current,
            replacing,
            named_only,
            certificates: certificates::Schedule::default(),
        }))
    }

    /// The same for whoever only looks: a server that does not answer, or does not take us, is an error that says why.
    pub(crate) async fn connect_now(
        options: BrokerOptions,
        context: Arc<ServiceContext>,
    ) -> Result<Arc<Self>, BrokerError> {
        // What a server tells of others is left to the client that stays.
        let tried = options.identity()?.ignore_discovered_servers().connect(servers(&options.url)?).await;
        tried.map_err(|source| BrokerError::Connect { url: without_secret(&options.url), source })?;
        let broker = Self::connect(options, context).await?;
        // Whoever asks next hears of a server that has gone since.
        let _ = tokio::time::timeout(ACK_TIMEOUT, broker.events.connected()).await;
        Ok(broker)
    }

    /// The client in use.
    pub(crate) fn connection(&self) -> Connection {
        self.current.borrow().clone()
    }

    /// What the client reported.
    pub(crate) fn events(&self) -> &Arc<BrokerEvents> {
        &self.events
    }

    /// Replaces the client of `generation`; does nothing when another caller already has. That counts as a lost connection, since
    /// nobody would hear when the client of before loses its own.
    pub(crate) async fn replace(&self, generation: u64) -> Result<(), BrokerError> {
        let _one_at_a_time = self.replacing.lock().await;
        if self.current.borrow().generation != generation {
            return Ok(());
        }
        tracing::warn!(generation, "replacing the NATS client");
        let was_connected = self.events.is_connected();
        self.events.listen_to(generation + 1, false);
        let named_only = self.named_only.load(Ordering::Acquire);
        match open(&self.options, &self.context, &self.events, generation + 1, named_only).await {
            Ok(connection) => {
                self.current.send_replace(connection);
                // Only now: whoever reads the new count gets the new client.
                self.events.count_disconnect();
                Ok(())
            }
            Err(error) => {
                // As when a file of credentials is being written: the client of before stays in use.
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

    /// Whether the client has died: it takes nothing any more, or says that it is connected and writes nothing. While it
    /// is merely disconnected it is not dead; it connects again by itself.
    pub(crate) async fn is_dead(&self) -> bool {
        let client = self.connection().client;
        match tokio::time::timeout(PATIENCE, client.flush()).await {
            Ok(flushed) => flushed.is_err(),
            Err(_) => self.events.is_connected(),
        }
    }

    /// Goes to another server, because this one announced that it shuts down.
    pub(crate) async fn leave_server(&self) {
        if let Err(error) = self.connection().client.force_reconnect().await {
            tracing::warn!(%error, "the client did not leave the server that shuts down");
        }
    }

    /// Connects anew, to the servers of the configuration only. `async_nats` refuses a server that tells of another whose
    /// address it cannot read, each time, and with it every server of a cluster in which one is configured wrongly.
    pub(crate) async fn keep_to_named_servers(&self) {
        tracing::error!("a NATS server tells of another without an address (`client_advertise`); it is left out");
        self.named_only.store(true, Ordering::Release);
        if let Err(error) = self.replace(self.connection().generation).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "the NATS client could not be replaced");
        }
    }
}

/// The servers of a cluster, separated by commas.
fn servers(urls: &str) -> Result<Vec<ServerAddr>, BrokerError> {
    let address = |url: &str| url.parse().map_err(|source| BrokerError::Address { url: without_secret(url), source });
    urls.split(',').map(str::trim).filter(|url| !url.is_empty()).map(address).collect()
}

async fn open(
    options: &BrokerOptions,
    context: &ServiceContext,
    events: &Arc<BrokerEvents>,
    generation: u64,
    named_only: bool,
) -> Result<Connection, BrokerError> {
    let api = Api::of_servers(&options.url).map_err(|why| BrokerError::Address {
        url: without_secret(&options.url),
        source: std::io::Error::other(why),
    })?;
    let jitter = Arc::clone(&context.clock);
    let seen = Arc::clone(events);
    let mut identity = options.client(context)?;
    if named_only {
        identity = identity.ignore_discovered_servers();
    }
    let client = identity
        .name(format!("{}/{}", context.name, context.instance))
        .reconnect_delay_callback(move |attempts| reconnect_delay(attempts, &jitter))
        .event_callback(move |event| {
            seen.record(generation, &event);
            std::future::ready(())
        })
        .retry_on_initial_connect()
        .connect(servers(&options.url)?)
        .await
        .map_err(|source| BrokerError::Connect { url: without_secret(&options.url), source })?;
    let jetstream = ContextBuilder::new()
        .timeout(ACK_TIMEOUT)
        .api_prefix(api.prefix())
        .max_ack_inflight(ACKS_IN_FLIGHT_MAX)
        .build(client.clone());
    Ok(Connection { client, jetstream, api, generation })
}

/// 200 ms doubled up to 1 s, jittered down to half of it: after the loss of a server its clients do not return in one wave,
/// and none keeps its facts waiting for long once the server is back.
fn reconnect_delay(attempts: usize, clock: &SharedClock) -> Duration {
    let backoff = crate::Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(1) };
    crate::base::clock::jittered(backoff.delay(u32::try_from(attempts).unwrap_or(u32::MAX)), &**clock)
}

impl Broker {
    /// Whether a round trip to the server succeeds within two seconds. `connection_state()` would not tell: it stays
    /// `Connected` when the connection task is dead. Nor would `Client::flush`, which returns once the socket has the bytes.
    pub(crate) async fn is_alive(&self) -> bool {
        let Connection { client, api, .. } = self.connection();
        let question = question(&api);
        if !self.events.is_connected() {
            return false;
        }
        // A service that neither publishes nor consumes may not ask. It is left to the client's pings, not refused every time.
        if self.events.refusal(0, &question).is_some() {
            return matches!(tokio::time::timeout(PATIENCE, client.flush()).await, Ok(Ok(())));
        }
        tokio::select! {
            has_answered = answers(&client, &api) => has_answered,
            _ = self.events.refused(0, &question) => true,
        }
    }
}

fn question(api: &Api) -> String {
    api.route(format!("$JS.API.STREAM.INFO.{STREAM}"))
}

/// Whether the server answers within two seconds, and so has read everything that the client was given before.
///
/// The client has no ping of its own to offer, so this asks about the stream. Any answer will do, also an error or
/// that nobody listens.
pub(crate) async fn answers(client: &Client, api: &Api) -> bool {
    let asked = client.request(question(api), "".into());
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == RequestErrorKind::NoResponders,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests;
