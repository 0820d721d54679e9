//! The connection over which a pull acknowledges. It is never made again.
//!
//! An acknowledgement names a place in the stream and no fact. The client of the process keeps what it could not send and sends it
//! over its next connection, to a server that may have come back with an older stream and another fact at that place. A connection
//! that was there before the delivery and has no next one ends with its server. In a cluster that is one node, which
//! passes on what it gets to whoever leads by then.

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

use super::{ACK_TIMEOUT, Broker, CredentialsError, STREAM, answers};

/// Nothing can listen on port 0. `async_nats` cannot be told not to reconnect, but it can be left without a server.
const NOWHERE: &str = "127.0.0.1:0";

/// How long a server is ahead of the next one that is tried, as RFC 8305 has it for addresses. One that is silent takes five seconds to
/// give up on, and the client of the process never forgets a server that it was told of.
const HEAD_START: Duration = Duration::from_millis(250);

/// Carries acknowledgements until its connection is lost or it is dropped. What is not sent by then is not sent at all.
#[derive(Debug)]
pub(crate) struct AckConnection {
    client: Client,
    api: nats_rules::Api,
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
    #[error("the durable does not answer over it")]
    Unanswered,
    #[error("the client of the process does not tell its servers")]
    NoServers,
}

impl AckConnection {
    /// Connects to the first server over which `durable` answers, of all that the client of the process knows. Its own may take nobody
    /// else: it is full, or shuts down.
    ///
    /// # Errors
    /// That of the server which was tried first, when all have failed.
    pub(crate) async fn open(broker: &Broker, durable: &str) -> Result<Self, AckConnectionError> {
        let pool = timeout(ACK_TIMEOUT, broker.connection().client.server_pool()).await;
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
                Err((_, error)) => tracing::debug!(%error, "a server is of no use for acknowledgements"),
            }
        }
        Err(failure)
    }

    async fn connect(broker: &Broker, server: ServerAddr, durable: &str) -> Result<Self, AckConnectionError> {
        let is_ending = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_ending);
        let client = once(broker.options.client(&broker.context)?)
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

    /// Whether it is lost or of no use, or its server has announced that it shuts down.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Acquire)
    }

    /// Counts as ending unless the durable answers over it. Nothing answers an acknowledgement, and a node that is cut off from
    /// its cluster takes them all.
    pub(crate) fn probe(&self, durable: &str) -> impl Future<Output = ()> + use<> {
        let (client, is_ending) = (self.client.clone(), Arc::clone(&self.is_ending));
        let subject = self.api.route(format!("$JS.API.CONSUMER.INFO.{STREAM}.{durable}"));
        async move {
            let answer = client.request(subject, "".into()).await;
            let answer = answer.ok().and_then(|answer| serde_json::from_slice(&answer.payload).ok());
            if !matches!(answer, Some(Response::Ok(IgnoredAny))) {
                is_ending.store(true, Ordering::Release);
            }
        }
    }

    /// Acknowledges the delivery that asked for its answer at `reply`. False when the connection is known to be lost.
    pub(crate) async fn acknowledge(&self, reply: Subject) -> bool {
        self.client.publish(reply, AckKind::Ack.into()).await.is_ok()
    }

    /// Whether the server has read everything within two seconds.
    pub(crate) async fn flush(&self) -> bool {
        answers(&self.client, &self.api).await
    }
}

/// Options of a client that gives up when its only server refuses.
fn once(options: ConnectOptions) -> ConnectOptions {
    options
        .ignore_discovered_servers()
        .max_reconnects(1)
        .reconnect_delay_callback(|_| Duration::ZERO)
        // The client's own choice would come to the same end, and log it as an error.
        .reconnect_to_server_callback(|pool: Vec<Server>, last: ServerInfo| {
            let left = pool.into_iter().next().filter(|_| !last.server_id.is_empty());
            ready(left.map(|server| ReconnectToServer { addr: server.addr, delay: None }))
        })
}

fn record(is_ending: &AtomicBool, event: &Event) {
    match event {
        Event::Disconnected | Event::Closed | Event::LameDuckMode => is_ending.store(true, Ordering::Release),
        Event::ServerError(error) => {
            tracing::error!(%error, "the NATS server complains on the connection for acknowledgements");
        }
        Event::Connected | Event::Draining | Event::SlowConsumer(_) | Event::ClientError(_) => {}
    }
}
