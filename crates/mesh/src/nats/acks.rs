//! The connection over which a pull acknowledges. It never reconnects.
//!
//! An acknowledgement names a stream sequence, not an event. The main client buffers unsent messages and sends them after
//! reconnecting, possibly to a server that was restored with an older stream and has another event at that sequence. A
//! connection that predates the delivery and never reconnects ends with its server. In a cluster that server is one node, which
//! forwards acknowledgements to the current leader.
//!
//! So restarting all servers from an older store needs no action, though the redelivery costs an attempt for the event that now
//! has the sequence. If the stream is recreated or restored while a server stays up, no client can prevent a late
//! acknowledgement.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::jetstream::message::AckKind;
use async_nats::jetstream::response::Response;
use async_nats::{Client, ConnectOptions, Event, ReconnectToServer, Server, ServerAddr, ServerInfo, Subject};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::de::IgnoredAny;
use tokio::time::{sleep, timeout};

use super::{ACK_TIMEOUT, Broker, CredentialsError, STREAM, probe, round_trip};
use crate::base::patience;

/// Nothing can listen on port 0. `async_nats` cannot be told not to reconnect, but it can be left without a server.
const NOWHERE: &str = "127.0.0.1:0";

/// The delay between connection attempts to successive servers, as in RFC 8305. An unresponsive server takes five seconds to
/// time out.
const HEAD_START: Duration = Duration::from_millis(250);

/// Sends acknowledgements until its connection is lost or it is dropped. Any that are unsent by then are discarded.
#[derive(Debug)]
pub(crate) struct AckConnection {
    client: Client,
    api: protocol::nats::Api,
    is_ending: Arc<AtomicBool>,
}

/// Why there is no connection for acknowledgements.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AckConnectionError {
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Connect(#[from] async_nats::ConnectError),
    #[error("it was lost at once")]
    Lost,
    #[error("the durable consumer does not respond over it")]
    Unanswered,
    #[error("the NATS client did not report its servers")]
    NoServers,
}

impl AckConnection {
    /// Connects to the first server known to the main client over which the consumer `durable` responds. The main client's own
    /// server may accept no more connections, because it is full or shutting down.
    ///
    /// # Errors
    /// When all servers fail, the error of the first one tried.
    pub(crate) async fn open(broker: &Broker, durable: &str) -> Result<Self, AckConnectionError> {
        let pool = timeout(patience::limit(ACK_TIMEOUT), broker.connection().client.server_pool()).await;
        let Ok(Ok(mut pool)) = pool else { return Err(AckConnectionError::NoServers) };
        pool.sort_by_key(|server| (server.failed_attempts, !server.did_connect));
        let attempt = |(server, turn): (Server, u32)| async move {
            sleep(HEAD_START * turn).await;
            Self::connect(broker, server.addr, durable).await.map_err(|error| (turn, error))
        };
        let mut attempts: FuturesUnordered<_> = pool.into_iter().zip(0..).map(attempt).collect();
        let mut failure = AckConnectionError::NoServers;
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(connection) => return Ok(connection),
                Err((0, error)) => failure = error,
                Err((_, error)) => tracing::debug!(%error, "a server cannot be used for acknowledgements"),
            }
        }
        Err(failure)
    }

    async fn connect(broker: &Broker, server: ServerAddr, durable: &str) -> Result<Self, AckConnectionError> {
        let is_ending = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_ending);
        let client = once(broker.options.client(&broker.context, broker.is_tls_first())?)
            .name(format!("{}/{}/acks", broker.context.name, broker.context.instance))
            .event_callback(move |event| {
                record(&seen, &event);
                ready(())
            })
            .connect(server)
            .await?;
        client.set_server_pool(NOWHERE).await.map_err(|_| AckConnectionError::Lost)?;
        let connection = Self { client, api: broker.connection().api, is_ending };
        connection.probe(durable).await;
        if connection.is_ending() { Err(AckConnectionError::Unanswered) } else { Ok(connection) }
    }

    /// Whether the connection is lost or unusable, or its server has announced a shutdown.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Acquire)
    }

    /// Marks the connection as ending unless JetStream and the durable consumer respond over it. Acknowledgements get no reply,
    /// and a node that is partitioned from its cluster accepts them all. For a while, it may even answer as the consumer's leader.
    pub(crate) fn probe(&self, durable: &str) -> impl Future<Output = ()> + use<> {
        let client = self.client.clone();
        let api = self.api.clone();
        let is_ending = Arc::clone(&self.is_ending);
        let subject = self.api.route(format!("$JS.API.CONSUMER.INFO.{STREAM}.{durable}"));
        async move {
            let jetstream = timeout(patience::limit(ACK_TIMEOUT), probe::answered(&client, &api));
            let (answer, jetstream) = tokio::join!(client.request(subject, "".into()), jetstream);
            let answer = answer.ok().and_then(|answer| serde_json::from_slice(&answer.payload).ok());
            if jetstream.is_err() || !matches!(answer, Some(Response::Ok(IgnoredAny))) {
                is_ending.store(true, Ordering::Release);
            }
        }
    }

    /// Acknowledges the delivery with the reply subject `reply`. Returns false if the connection is known to be lost.
    pub(crate) async fn acknowledge(&self, reply: Subject) -> bool {
        self.client.publish(reply, AckKind::Ack.into()).await.is_ok()
    }

    /// Returns whether the server confirms within two seconds that it has read everything sent.
    pub(crate) async fn flush(&self) -> bool {
        round_trip(&self.client, &self.api).await
    }
}

/// Returns options with which the client closes when its only server refuses the connection.
fn once(options: ConnectOptions) -> ConnectOptions {
    options
        .ignore_discovered_servers()
        .max_reconnects(1)
        .reconnect_delay_callback(|_| Duration::ZERO)
        // The client's default server selection would have the same result, but log it as an error.
        .reconnect_to_server_callback(|pool: Vec<Server>, last: ServerInfo| {
            let left = pool.into_iter().next().filter(|_| !last.server_id.is_empty());
            ready(left.map(|server| ReconnectToServer { addr: server.addr, delay: None }))
        })
}

fn record(is_ending: &AtomicBool, event: &Event) {
    match event {
        Event::Disconnected | Event::Closed | Event::LameDuckMode => is_ending.store(true, Ordering::Release),
        Event::ServerError(error) => {
            tracing::error!(%error, "the NATS server reported an error on the connection for acknowledgements");
        }
        Event::Connected | Event::Draining | Event::SlowConsumer(_) | Event::ClientError(_) => {}
    }
}
