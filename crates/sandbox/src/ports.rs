//! Reserves the ports on which a run's services listen.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;

use cli_base::outcome::Failure;

/// The ports for replicas without a preferred port. They are below the ephemeral range, where an outgoing connection could take
/// the port while a service restarts.
const OTHERS: RangeInclusive<u16> = 8_090..=9_999;

/// A port of 127.0.0.1 that no other run takes.
///
/// The service listens on TCP. The run reserves the number by binding the otherwise unused UDP port, which is released however
/// this process exits.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _held: UdpSocket,
}

impl Port {
    /// The preferred port when it is free, else any free one.
    ///
    /// # Errors
    /// When no port is free.
    pub fn take(preferred: Option<u16>) -> anyhow::Result<Self> {
        let free = preferred.into_iter().chain(OTHERS).find_map(Self::hold);
        free.ok_or_else(|| {
            Failure::usage(format!("no port from {} to {} is free on 127.0.0.1", OTHERS.start(), OTHERS.end()))
        })
    }

    /// The address for the service.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }

    fn hold(number: u16) -> Option<Self> {
        let held = UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()?;
        // The listener is closed again here; the service opens its own.
        TcpListener::bind((Ipv4Addr::LOCALHOST, number)).ok()?;
        Some(Self { number, _held: held })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_falls_back_to_a_free_one() {
        // Port 8079 is now taken, whether by this call, another run or another program.
        let first = Port::take(Some(8079)).unwrap();
        let second = Port::take(Some(8079)).unwrap();
        assert_ne!(first.number, second.number);
        assert!(OTHERS.contains(&second.number));
        let _listening = TcpListener::bind(first.address());
        drop(first);
        assert_ne!(Port::take(Some(8079)).unwrap().number, 8079);
    }

    #[test]
    fn without_a_preference_it_is_any_free_port() {
        assert!(OTHERS.contains(&Port::take(None).unwrap().number));
    }
}
