//! The process that keeps a network namespace alive, and opens the inner half of each passage.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use cli_base::outcome::Outcome;
use socket2::{Domain, Socket, Type};

use super::passage::Half;

/// The hidden subcommand that runs a [`Holder`].
pub const HOLDER_COMMAND: &str = "sandbox-network";

/// The arguments of that subcommand.
#[derive(Debug, Args)]
pub struct Holder {
    /// The Unix socket on which to take requests
    control: PathBuf,
}

impl Holder {
    /// Runs until it is killed.
    pub fn run(self) -> anyhow::Result<Outcome> {
        start_loopback().context("cannot start the loopback interface")?;
        let control = UnixListener::bind(&self.control).context("cannot listen for requests")?;
        loop {
            let (connection, _) = control.accept()?;
            std::thread::spawn(move || serve(&connection));
        }
    }
}

/// A request is a line with a [`Half`]. The answer is an empty line, or one with an error.
fn serve(mut connection: &UnixStream) -> anyhow::Result<()> {
    let mut request = String::new();
    BufReader::new(connection).read_line(&mut request)?;
    match serde_json::from_str::<Half>(&request)?.open() {
        Ok(_open) => {
            writeln!(connection)?;
            io::copy(&mut connection, &mut io::sink())?;
        }
        Err(error) => writeln!(connection, "{error:#}")?,
    }
    Ok(())
}

/// Does what `ip link set lo up` does, because many containers lack that program. See rtnetlink(7).
fn start_loopback() -> io::Result<()> {
    const AF_NETLINK: i32 = 16;
    const RTM_NEWLINK: u16 = 16;
    const REQUEST_AND_ACK: u16 = 1 | 4;
    const LOOPBACK_INDEX: u32 = 1;
    const IFF_UP: u32 = 1;
    const LENGTH: u32 = 32;

    // The header ends with a sequence number and a sender, and the body begins with a family and a type. All may be 0.
    let header = [&LENGTH.to_ne_bytes()[..], &RTM_NEWLINK.to_ne_bytes(), &REQUEST_AND_ACK.to_ne_bytes(), &[0; 8]];
    let body = [0, LOOPBACK_INDEX, IFF_UP, IFF_UP].map(u32::to_ne_bytes);
    let mut kernel = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, None)?;
    kernel.write_all(&[header.concat(), body.concat()].concat())?;

    // After its own header, the answer has 0 or a negated errno.
    let mut answer = [0; 20];
    kernel.read_exact(&mut answer)?;
    let [.., a, b, c, d] = answer;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}
