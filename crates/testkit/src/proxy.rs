//! A TCP proxy that breaks the link between a client and a server on purpose.
//!
//! ```no_run
//! # async fn example() -> sagamesh_testkit::Result<()> {
//! use std::time::Duration;
//! use sagamesh_testkit::{Direction, Nats, NatsOptions, Proxy};
//!
//! let nats = Nats::start(NatsOptions::new()).await?;
//! let proxy = Proxy::start(nats.address()).await?;
//! let client = async_nats::connect(proxy.through(&nats.url())).await.unwrap();
//! proxy.delay(Direction::ToClient, Duration::from_millis(200)); // slow answers
//! proxy.blackhole(Direction::ToClient); // half-open: requests arrive, answers do not
//! proxy.reset(); // every connection is cut with RST
//! proxy.refuse().await; // nobody gets in
//! proxy.heal().await?;
//! # Ok(())
//! # }
//! ```

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::error::{Error, Result};
use crate::port::Port;
use crate::wait;

mod faults;
mod link;

pub use faults::Direction;
use faults::{Faults, Lane};

/// How long the port may stay open after the proxy has closed its socket.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// A proxy on 127.0.0.1 in front of one server, run by tasks of the current runtime and controlled by the test.
///
/// Faults hold for connections that exist and for those to come, until they are changed or healed. A connection is reset
/// when the server cannot be reached. Dropping the proxy resets all connections.
#[derive(Debug)]
pub struct Proxy {
    port: Port,
    links: Arc<Links>,
    /// `None` while connections are refused.
    accepting: Mutex<Option<JoinHandle<()>>>,
    /// Sent on each reset, with the number of earliest connections to spare. All connections end when the proxy is dropped.
    resets: watch::Sender<u64>,
}

/// The state that the tasks of a proxy share.
#[derive(Debug)]
struct Links {
    server: SocketAddr,
    to_server: Lane,
    to_client: Lane,
    accepted: AtomicU64,
    open: AtomicU64,
    /// The number of earliest connections that are permanently silent.
    forgotten: watch::Sender<u64>,
    /// The ports, as the server sees them, of further connections that are permanently silent.
    forgotten_ports: watch::Sender<Vec<u16>>,
}

impl Proxy {
    /// Starts a proxy to `server` on a free port.
    ///
    /// # Errors
    /// [`Error::Io`] when it cannot listen.
    pub async fn start(server: SocketAddr) -> Result<Proxy> {
        Proxy::on(Port::reserve()?, server).await
    }

    /// Starts a proxy to `server` on this port of 127.0.0.1.
    ///
    /// # Errors
    /// [`Error::Io`] when it cannot listen.
    pub async fn start_on(port: u16, server: SocketAddr) -> Result<Proxy> {
        Proxy::on(Port::given_or_reserved(Some(port))?, server).await
    }

    async fn on(port: Port, server: SocketAddr) -> Result<Proxy> {
        let links = Links {
            server,
            to_server: Lane::new(),
            to_client: Lane::new(),
            accepted: AtomicU64::new(0),
            open: AtomicU64::new(0),
            forgotten: watch::Sender::new(0),
            forgotten_ports: watch::Sender::default(),
        };
        let resets = watch::Sender::new(0);
        let proxy = Proxy { port, links: Arc::new(links), accepting: Mutex::new(None), resets };
        proxy.accept().await?;
        Ok(proxy)
    }

    /// The address that clients are to connect to.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// A URL of the server, with the proxy's address in place of the server's.
    pub fn through(&self, url: &str) -> String {
        url.replace(&self.links.server.to_string(), &self.address().to_string())
    }

    /// Delays all data by `delay`, without lowering the throughput.
    pub fn delay(&self, direction: Direction, delay: Duration) {
        self.lane(direction).change(|faults| faults.delay = delay);
    }

    /// Silently holds back all data: connections stay open, and new ones are accepted. As on a network that drops packets, the
    /// data arrives after [`heal`](Proxy::heal); after [`reset`](Proxy::reset) it is lost.
    pub fn blackhole(&self, direction: Direction) {
        self.lane(direction).change(|faults| faults.silent = true);
    }

    /// The connections that exist stay open and carry nothing any more, as behind a firewall that has lost its state. New ones work.
    pub fn forget(&self) {
        self.links.forgotten.send_replace(self.accepted());
    }

    /// Like [`forget`](Proxy::forget), for the one connection that the server sees as coming from `port`. PostgreSQL shows that
    /// as `client_port` in `pg_stat_activity`.
    pub fn forget_port(&self, port: u16) {
        self.links.forgotten_ports.send_modify(|ports| ports.push(port));
    }

    /// Like [`forget`](Proxy::forget), for each connection once it has carried nothing for this long, as a firewall does.
    pub fn forget_idle(&self, after: Duration) {
        for direction in Direction::BOTH {
            self.lane(direction).change(|faults| faults.idle_max = Some(after));
        }
    }

    /// Limits the throughput of each connection.
    pub fn throttle(&self, direction: Direction, bytes_per_second: u64) {
        self.lane(direction).change(|faults| faults.bytes_per_second = Some(bytes_per_second));
    }

    /// Passes the next `bytes` bytes and resets the connection that carried the last of them; other connections continue. With
    /// 0, the next byte is already lost.
    pub fn cut_after(&self, direction: Direction, bytes: u64) {
        self.lane(direction).set_budget(Some(bytes));
    }

    /// Resets all connections that exist. New ones are accepted.
    pub fn reset(&self) {
        self.reset_after(0);
    }

    /// Resets the connections that were accepted after the first `spared`.
    pub fn reset_after(&self, spared: u64) {
        self.resets.send_replace(spared);
    }

    /// Refuses new connections, as a machine does on which nothing listens. Those that exist go on.
    pub async fn refuse(&self) {
        let accepting = self.accepting.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = accepting {
            task.abort();
            let _ = task.await;
            // The task has closed its socket, but a child that another thread has just forked holds it open until its exec.
            let closed = wait::until("the port to close", CLOSE_LIMIT, || async {
                if TcpStream::connect(self.address()).await.is_err() { Ok(()) } else { Err("it still accepts") }
            });
            // If the port stays open, `heal` reports that.
            let _ = closed.await;
        }
    }

    /// Removes all faults. Existing connections continue, and deliver the data that was held back.
    ///
    /// # Errors
    /// [`Error::Io`] when connections were refused and the port cannot be opened again.
    pub async fn heal(&self) -> Result<()> {
        for direction in Direction::BOTH {
            let lane = self.lane(direction);
            lane.set_budget(None);
            lane.change(|faults| *faults = Faults::default());
        }
        let refusing = self.accepting.lock().unwrap_or_else(PoisonError::into_inner).is_none();
        if refusing { self.accept().await } else { Ok(()) }
    }

    /// How many connections have been accepted so far.
    pub fn accepted(&self) -> u64 {
        self.links.accepted.load(Ordering::Relaxed)
    }

    /// How many connections are open.
    pub fn open(&self) -> u64 {
        self.links.open.load(Ordering::Relaxed)
    }

    /// How many bytes have arrived so far.
    pub fn passed_bytes(&self, direction: Direction) -> u64 {
        self.lane(direction).passed_bytes()
    }

    fn lane(&self, direction: Direction) -> &Lane {
        match direction {
            Direction::ToServer => &self.links.to_server,
            Direction::ToClient => &self.links.to_client,
        }
    }

    async fn accept(&self) -> Result<()> {
        let address = self.address();
        let listener = TcpListener::bind(address).await.map_err(Error::io(format!("listen on {address}")))?;
        let links = Arc::clone(&self.links);
        let mut resets = self.resets.subscribe();
        let task = tokio::spawn(async move {
            // An error here concerns one connection that closed before it was accepted.
            loop {
                if let Ok((client, _)) = listener.accept().await {
                    let earlier = links.accepted.fetch_add(1, Ordering::Relaxed);
                    resets.mark_unchanged();
                    tokio::spawn(Arc::clone(&links).carry(client, earlier, resets.clone()));
                }
            }
        });
        *self.accepting.lock().unwrap_or_else(PoisonError::into_inner) = Some(task);
        Ok(())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(task) = self.accepting.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            task.abort();
        }
    }
}

impl Links {
    /// Proxies one connection until it ends. `earlier` is the number of connections accepted before it.
    async fn carry(self: Arc<Links>, mut client: TcpStream, earlier: u64, mut resets: watch::Receiver<u64>) {
        self.open.fetch_add(1, Ordering::Relaxed);
        if let Ok(mut server) = TcpStream::connect(self.server).await {
            // Nagle's algorithm would add delays that no test has asked for. A socket that refuses has been closed.
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let lanes = [&self.to_server, &self.to_client];
            let is_reset = async { while resets.changed().await.is_ok() && earlier < *resets.borrow() {} };
            let mut forgotten = self.forgotten.subscribe();
            let mut forgotten_ports = self.forgotten_ports.subscribe();
            let port = server.local_addr().map_or(0, |address| address.port());
            let carried = async {
                tokio::select! {
                    carried = link::carry(&mut client, &mut server, lanes) => return carried,
                    _ = forgotten.wait_for(|forgotten| earlier < *forgotten) => {}
                    _ = forgotten_ports.wait_for(|ports| ports.contains(&port)) => {}
                }
                std::future::pending().await
            };
            let finished = tokio::select! {
                carried = carried => carried.is_ok(),
                () = is_reset => false,
            };
            if !finished {
                reset(&server);
                reset(&client);
            }
        } else {
            reset(&client);
        }
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Has a connection end with RST instead of FIN when it is dropped: what is in flight is lost, the peer learns it at once.
fn reset(stream: &TcpStream) {
    // This fails if the peer has already reset the connection, which is fine.
    let _ = stream.set_zero_linger();
}
