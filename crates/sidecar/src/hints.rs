//! Receives a library's hints that it has committed the events of a request, which the relay would otherwise find only by polling.
//!
//! A hint is a datagram on the loopback interface, because sending one cannot block or fail a request. Its content is ignored, so
//! the worst that another process can do with the port is to make the relay look at the outbox.

use std::net::Ipv4Addr;

use tokio::net::UdpSocket;

pub(crate) struct Hints(UdpSocket);

impl Hints {
    /// `None` if no port can be had. The relay then only polls.
    pub(crate) fn listen() -> Option<Self> {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        socket.set_nonblocking(true).ok()?;
        UdpSocket::from_std(socket).ok().map(Self)
    }

    pub(crate) fn port(&self) -> Option<u16> {
        Some(self.0.local_addr().ok()?.port())
    }

    /// Waits for the next hint. A socket that fails gives no more.
    pub(crate) async fn next(&self) {
        if self.0.recv_from(&mut [0]).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
