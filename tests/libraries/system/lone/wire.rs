//! A proxy in front of PostgreSQL that keeps what its clients send in each round trip.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// All that a client has sent between two answers of the server.
#[derive(Debug, Clone)]
pub(super) struct RoundTrip {
    pub(super) client: SocketAddr,
    pub(super) sent: String,
}

/// The round trips of all its proxies, in the order in which they began.
#[derive(Clone, Default)]
pub(super) struct Wire(Arc<Mutex<Vec<RoundTrip>>>);

impl Wire {
    /// Starts a proxy for `server`, and returns `url` with the proxy in that server's place.
    pub(super) async fn before(&self, server: SocketAddr, url: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxied = url.replace(&server.to_string(), &listener.local_addr().unwrap().to_string());
        let wire = self.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(wire.clone().carry(client, server));
            }
        });
        proxied
    }

    pub(super) fn round_trips(&self) -> Vec<RoundTrip> {
        self.0.lock().unwrap().clone()
    }

    async fn carry(self, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let address = client.peer_addr()?;
        let mut unanswered = None;
        let mut sent = vec![0; 1 << 16];
        let mut answered = vec![0; 1 << 16];
        loop {
            tokio::select! {
                length = client.read(&mut sent) => {
                    let length @ 1.. = length? else { return Ok(()) };
                    unanswered = Some(self.note(address, unanswered, &sent[..length]));
                    server.write_all(&sent[..length]).await?;
                }
                length = server.read(&mut answered) => {
                    let length @ 1.. = length? else { return Ok(()) };
                    unanswered = None;
                    client.write_all(&answered[..length]).await?;
                }
            }
        }
    }

    /// Adds `bytes` to the round trip at `index`, or else to a new one. Returns its index.
    fn note(&self, client: SocketAddr, index: Option<usize>, bytes: &[u8]) -> usize {
        let mut trips = self.0.lock().unwrap();
        let index = index.unwrap_or(trips.len());
        if index == trips.len() {
            trips.push(RoundTrip { client, sent: String::new() });
        }
        trips[index].sent.push_str(&String::from_utf8_lossy(bytes));
        index
    }
}
