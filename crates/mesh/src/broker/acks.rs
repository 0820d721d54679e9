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
use serde::de::IgnoredAny;
use tokio::time::timeout;

use super::{ACK_TIMEOUT, Broker, CredentialsError, STREAM, flushes};

/// Nothing can listen on port 0. `async_nats` cannot be told not to reconnect, but it can be left without a server.
const NOWHERE: &str = "127.0.0.1:0";

/// Carries acknowledgements until its connection is lost or it is dropped. What is not sent by then is not sent at all.
#[derive(Debug)]
pub(crate) struct AckConnection {
    client: Client,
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
    #[error("the client of the process does not tell its servers")]
    NoServers,
}

impl AckConnection {
    /// Connects to a server that has taken the client of the process.
    pub(crate) async fn open(broker: &Broker) -> Result<Self, AckConnectionError> {
        let pool = timeout(ACK_TIMEOUT, broker.connection().client.server_pool()).await;
        let Ok(Ok(pool)) = pool else { return Err(AckConnectionError::NoServers) };
        let is_proven = |server: &Server| server.did_connect && server.failed_attempts == 0;
        let servers: Vec<ServerAddr> = pool.into_iter().filter(is_proven).map(|server| server.addr).collect();
        let is_ending = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_ending);
        let client = once(broker.options.client(&broker.context)?, servers.len())
            .name(format!("{}/{}/acks", broker.context.name, broker.context.instance))
            .event_callback(move |event| {
                record(&seen, &event);
                ready(())
            })
            .connect(servers)
            .await?;
        client.set_server_pool(NOWHERE).await.map_err(|_| AckConnectionError::Lost)?;
        Ok(Self { client, is_ending })
    }

    /// Whether it is lost or of no use, or its server has announced that it shuts down.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Acquire)
    }

    /// Counts as ending unless the durable answers over it. Nothing answers an acknowledgement, and a node that is cut off from
    /// its cluster takes them all.
    pub(crate) fn probe(&self, durable: &str) -> impl Future<Output = ()> + use<> {
        let (client, is_ending) = (self.client.clone(), Arc::clone(&self.is_ending));
        let subject = format!("$JS.API.CONSUMER.INFO.{STREAM}.{durable}");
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

    /// Whether everything was written within two seconds.
    pub(crate) async fn flush(&self) -> bool {
        flushes(&self.client).await
    }
}

/// Options of a client that tries each of so many servers without a pause, and gives up when the only one that it has left refuses.
fn once(options: ConnectOptions, servers: usize) -> ConnectOptions {
    options
        .ignore_discovered_servers()
        .max_reconnects(servers.max(1))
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
