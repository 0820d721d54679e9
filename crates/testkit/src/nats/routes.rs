//! The addresses by which the nodes of a cluster reach each other.

use crate::port::Port;

/// An address with no listener.
pub(super) const NOWHERE: &str = "127.0.0.1:1";

/// How a node finds the others of its cluster.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) port: Port,
    pub(super) peers: Vec<u16>,
    /// The address that it gives the others, unless that is its own.
    pub(super) advertised: Option<&'static str>,
}
