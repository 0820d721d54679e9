//! Finds out whether other machines can reach a port of this one.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::IpAddr;

/// The state of a listening socket in Linux's tables.
const LISTENING: &str = "0A";

/// An address beyond loopback on which something listens at `port`. Only Linux tells; elsewhere there is none.
pub(super) fn exposed_address(port: u16) -> Option<IpAddr> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|path| File::open(path).ok());
    // A table has a heading, then the listening sockets, and then any number of connections.
    let listeners = |table| BufReader::new(table).lines().skip(1).map_while(|line| listener(&line.ok()?));
    let mut addresses =
        tables.flat_map(listeners).filter(|(_, listened)| *listened == port).map(|(address, _)| address);
    addresses.find(|address| !address.to_canonical().is_loopback())
}

/// Reads a line such as `0: 0100007F:0BB8 00000000:0000 0A`. An address is printed as words in the machine's byte order.
fn listener(line: &str) -> Option<(IpAddr, u16)> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    fields.nth(1).filter(|state| *state == LISTENING)?;
    let mut bytes = Vec::new();
    for word in address.as_bytes().chunks(8) {
        bytes.extend(u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}
