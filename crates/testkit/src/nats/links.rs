//! Proxies between the nodes of a cluster, for network partitions.

use super::routes::NOWHERE;
use crate::error::Result;
use crate::port::Port;
use crate::proxy::{Direction, Proxy};

/// A proxy from each node to every other. The nodes advertise only the address [`NOWHERE`], so that none can bypass the proxies.
#[derive(Debug, Default)]
pub(super) struct Links(Vec<Link>);

#[derive(Debug)]
struct Link {
    from: usize,
    to: usize,
    proxy: Proxy,
}

impl Links {
    /// Links every node to every other, by the ports that they listen on for each other.
    pub(super) async fn between(ports: &[Port]) -> Result<Links> {
        let mut links = Vec::new();
        for from in 0..ports.len() {
            for (to, port) in ports.iter().enumerate().filter(|(to, _)| *to != from) {
                links.push(Link { from, to, proxy: Proxy::start(port.address()).await? });
            }
        }
        Ok(Links(links))
    }

    /// The ports at which a node finds the others.
    pub(super) fn peers_of(&self, node: usize) -> Vec<u16> {
        self.0.iter().filter(|link| link.from == node).map(|link| link.proxy.address().port()).collect()
    }

    pub(super) fn advertised(&self) -> Option<&'static str> {
        (!self.0.is_empty()).then_some(NOWHERE)
    }

    /// Silently blocks all traffic between a node and the others.
    pub(super) fn silence(&self, node: usize) {
        for link in self.of(node) {
            Direction::BOTH.into_iter().for_each(|direction| link.blackhole(direction));
        }
    }

    /// Blocks traffic from a node to the others; it still receives theirs.
    pub(super) fn mute(&self, node: usize) {
        for link in &self.0 {
            if link.from == node {
                link.proxy.blackhole(Direction::ToServer);
            } else if link.to == node {
                link.proxy.blackhole(Direction::ToClient);
            }
        }
    }

    /// Undoes [`silence`](Links::silence) or [`mute`](Links::mute). Data that was held back is lost, as on a network that drops
    /// packets.
    pub(super) async fn heal(&self, node: usize) -> Result<()> {
        for link in self.of(node) {
            link.reset();
            link.heal().await?;
        }
        Ok(())
    }

    fn of(&self, node: usize) -> impl Iterator<Item = &Proxy> {
        self.0.iter().filter(move |link| link.from == node || link.to == node).map(|link| &link.proxy)
    }
}
