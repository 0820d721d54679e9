//! Reserves ports, so that they stay available while a server is down.
//!
//! A port that the kernel assigns can be taken as soon as its socket is closed, by the next test or by any outgoing connection.
//! These ports come from below the ephemeral range, and each is claimed by a UDP socket with the same number, which keeps other
//! processes that use this module away from it. The kernel releases the claim when the process ends.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

use tokio::net::TcpSocket;

use crate::error::{Error, Result};

const FIRST: u16 = 15_000;
/// The range ends below 32768, where Linux's ephemeral ports begin.
const COUNT: u16 = 17_000;

/// A reserved TCP port of 127.0.0.1.
#[derive(Debug)]
pub(crate) struct Port {
    number: u16,
    _claim: Option<UdpSocket>,
}

impl Port {
    /// Reserves a free port.
    pub(crate) fn reserve() -> Result<Port> {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        // Processes start at different places, so that they seldom try the same port.
        let own = (std::process::id() % 500) as u16 * 34;
        (0..COUNT)
            .map(|_| FIRST + own.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT)
            .find_map(Port::claim)
            .ok_or_else(|| Error::Unusable("no free port was found between 15000 and 31999 on 127.0.0.1".to_owned()))
    }

    /// Uses the given port, even if it is claimed elsewhere, or else reserves one.
    pub(crate) fn given_or_reserved(given: Option<u16>) -> Result<Port> {
        given.map_or_else(Port::reserve, |number| Ok(Port { number, _claim: claim(number) }))
    }

    /// Reserves this port if it is neither claimed nor listened on.
    fn claim(number: u16) -> Option<Port> {
        let claim = claim(number)?;
        // The probe does not listen. A child that another thread forks meanwhile holds it until its exec, and would block the port.
        let probe = TcpSocket::new_v4().ok()?;
        probe.set_reuseaddr(true).and_then(|()| probe.bind((Ipv4Addr::LOCALHOST, number).into())).ok()?;
        Some(Port { number, _claim: Some(claim) })
    }

    pub(crate) fn number(&self) -> u16 {
        self.number
    }

    pub(crate) fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

fn claim(number: u16) -> Option<UdpSocket> {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::wait;

    #[tokio::test]
    async fn a_reserved_port_is_not_given_twice_even_while_nothing_listens() {
        let first = Port::reserve().unwrap();
        assert!(Port::claim(first.number()).is_none());
        assert_ne!(Port::reserve().unwrap().number(), first.number());
        let number = first.number();
        drop(first);
        // A child that another test has just forked holds the claim until its exec.
        let freed = wait::until("the port to be free", Duration::from_secs(60), || async {
            Port::claim(number).ok_or("it is claimed")
        });
        assert_eq!(freed.await.unwrap().number(), number);
    }

    #[test]
    fn a_port_with_a_listener_is_skipped() {
        let port = Port::reserve().unwrap();
        let number = port.number();
        let _listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, number)).unwrap();
        drop(port);
        assert!(Port::claim(number).is_none());
    }
}
