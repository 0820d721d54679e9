//! Gives up a server through which JetStream has not answered for ten seconds, even if the connection is alive.
//!
//! The same rule covers a server that is cut off from its cluster, a frozen server and a client whose task has died. Only the
//! [probe](super::probe) decides, so an idle replica moves too, and a full stream or a slow handler moves none.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::{Client, ReconnectToServer, Server, ServerAddr};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Broker, Connection, ROUND_TRIP_TIMEOUT, servers};
use crate::base::clock::SharedClock;
use crate::base::{metrics, patience};

/// How long JetStream may leave the probe unanswered. An election of a leader takes less.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The pause between an answer and the next probe.
const PROBE_EVERY: Duration = Duration::from_secs(2);

/// How often the client reconnects to get away from a server. That server may have a configured and an advertised address, or
/// share one with the others behind a load balancer.
const RECONNECTS_MAX: usize = 3;

/// The state of the rule, which outlives a client.
#[derive(Debug)]
pub(super) struct Failover {
    is_silent: watch::Sender<bool>,
    /// The largest pool of servers that a client has had. A cut-off server tells its clients to forget the others.
    known: Mutex<Vec<ServerAddr>>,
    is_leaving: AtomicBool,
    has_left: Notify,
    /// The position in the pool of the next server to try.
    next: AtomicUsize,
}

impl Failover {
    pub(super) fn new(clock: &SharedClock) -> Self {
        // A random start spreads the clients of one server over the others.
        let next = AtomicUsize::new((clock.random() * f64::from(u16::MAX)) as usize);
        Self {
            is_silent: watch::Sender::new(false),
            known: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            has_left: Notify::new(),
            next,
        }
    }

    /// Takes the servers in turn while one is being left. The client's own choice would prefer that server, because it accepts
    /// connections.
    pub(super) fn choose(&self, pool: &[Server]) -> Option<ReconnectToServer> {
        if !self.is_leaving.load(Ordering::Acquire) {
            return None;
        }
        let index = self.next.fetch_add(1, Ordering::Relaxed).checked_rem(pool.len())?;
        Some(ReconnectToServer { addr: pool[index].addr.clone(), delay: None })
    }

    /// Adds the servers that were discovered to the `configured` ones.
    pub(super) fn with_known(&self, mut configured: Vec<ServerAddr>) -> Vec<ServerAddr> {
        for server in self.known().iter() {
            if !configured.contains(server) {
                configured.push(server.clone());
            }
        }
        configured
    }

    fn remember(&self, mut pool: Vec<Server>) {
        // The client verifies a discovered IP address by the name of the server that advertised it, which a list cannot say.
        pool.retain(|Server { addr, is_discovered, .. }| {
            !(*is_discovered && addr.tls_required() && addr.host().parse::<std::net::IpAddr>().is_ok())
        });
        let mut known = self.known();
        if pool.len() >= known.len() {
            *known = pool.into_iter().map(|server| server.addr).collect();
        }
    }

    fn known(&self) -> MutexGuard<'_, Vec<ServerAddr>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Broker {
    /// Is true from ten seconds without an answer, connected or not, until the next answer.
    pub(crate) fn silence(&self) -> watch::Receiver<bool> {
        self.failover.is_silent.subscribe()
    }

    /// Waits until a server is next given up.
    pub(crate) async fn server_given_up(&self) {
        self.failover.has_left.notified().await;
    }

    /// Applies the rule until `soft` is cancelled.
    pub(crate) async fn watch(self: Arc<Self>, soft: CancellationToken) {
        while soft.run_until_cancelled(self.probe()).await.is_some() {}
    }

    async fn probe(&self) {
        let connection = || self.events.is_connected().then(|| self.events.disconnects());
        let before = connection();
        let answered = async {
            self.events.connected().await;
            if let Ok(pool) = self.connection().client.server_pool().await {
                self.failover.remember(pool);
            }
            self.answered().await;
        };
        let is_silent = tokio::select! {
            () = answered => false,
            () = count_down() => true,
        };
        self.failover.is_silent.send_if_modified(|was_silent| std::mem::replace(was_silent, is_silent) != is_silent);
        if !is_silent {
            sleep(PROBE_EVERY).await;
        } else if before.is_some() && before == connection() {
            // Otherwise the client is reconnecting by itself, or its new server has not had the full time yet.
            self.give_up_server().await;
        }
    }

    async fn give_up_server(&self) {
        let server = self.connection().client.server_info();
        let cause = format!("JetStream did not answer for {} seconds", SILENCE_MAX.as_secs());
        tracing::warn!(server = server.server_name, "{cause}; giving up this NATS server");
        metrics::broker_unanswered();
        self.context.ops.gave_up_server(format!("{cause} through the NATS server {}", server.server_name));
        self.failover.is_leaving.store(true, Ordering::Release);
        for _ in 0..RECONNECTS_MAX {
            let Connection { client, generation, .. } = self.connection();
            // The client takes no command if its task has died, or if a frozen server has let its buffer fill up.
            if !matches!(timeout(ROUND_TRIP_TIMEOUT, self.disconnect(&client)).await, Ok(Ok(())))
                && let Err(error) = self.replace(generation).await
            {
                tracing::warn!(error = &error as &dyn std::error::Error, "the NATS client could not be replaced");
            }
            if timeout(SILENCE_MAX, self.events.connected()).await.is_err()
                || self.connection().client.server_info().server_id != server.server_id
                || self.is_alive().await
            {
                break;
            }
        }
        self.failover.is_leaving.store(false, Ordering::Release);
        self.failover.has_left.notify_waiters();
    }

    /// Makes the client close its connection and open another, with all known servers to choose from.
    async fn disconnect(&self, client: &Client) -> anyhow::Result<()> {
        let disconnects = self.events.disconnects();
        let pool = client.server_pool().await?;
        let known = self.failover.with_known(servers(&self.options.url)?);
        if known.iter().any(|addr| pool.iter().all(|server| server.addr != *addr)) {
            client.set_server_pool(known).await?;
        }
        client.force_reconnect().await?;
        self.events.disconnected_since(disconnects).await;
        Ok(())
    }
}

/// Waits for [`SILENCE_MAX`] in steps, so that a pause of this process counts as one second.
async fn count_down() {
    for _ in 0..patience::limit(SILENCE_MAX).as_secs() {
        sleep(Duration::from_secs(1)).await;
    }
}
