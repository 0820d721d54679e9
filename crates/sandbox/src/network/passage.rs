//! Carries TCP connections between two networks through a Unix socket, whose file both can see.
//!
//! Each direction of a connection has a thread. Every statement of a service passes here, and a blocking copy costs the least.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use socket2::{SockAddr, Socket, Type};

const BACKLOG: i32 = 1024;

/// The part of a passage that lies in one network.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Half {
    /// Takes the clients of `address` to `file`.
    Entrance { address: SocketAddr, file: PathBuf },
    /// Takes them from `file` to the server at `address`.
    Exit { file: PathBuf, address: SocketAddr },
}

/// Accepts connections until it is dropped. Those that it has accepted last until one of their ends closes.
#[derive(Debug)]
pub(super) struct Forwarding(Arc<Socket>);

impl Half {
    pub(super) fn open(&self) -> anyhow::Result<Forwarding> {
        match self {
            Self::Entrance { address, file } => forward(&(*address).into(), SockAddr::unix(file)?)
                .with_context(|| format!("cannot listen on {address}")),
            Self::Exit { file, address } => forward(&SockAddr::unix(file)?, (*address).into())
                .with_context(|| format!("cannot listen on {}", file.display())),
        }
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        // On Linux, this frees the port at once, and ends the `accept` of the listener's thread.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

fn forward(from: &SockAddr, to: SockAddr) -> io::Result<Forwarding> {
    let listener = Arc::new(socket_for(from)?);
    listener.set_reuse_address(true)?;
    listener.bind(from)?;
    listener.listen(BACKLOG)?;
    let forwarding = Forwarding(Arc::clone(&listener));
    thread::Builder::new().spawn(move || {
        loop {
            match listener.accept() {
                Ok((client, _)) => {
                    let to = to.clone();
                    thread::spawn(move || connect(&client, &to));
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted) => {
                }
                Err(_) => return,
            }
        }
    })?;
    Ok(forwarding)
}

/// An accepted socket inherits these options from its listener.
fn socket_for(address: &SockAddr) -> io::Result<Socket> {
    let socket = Socket::new(address.domain(), Type::STREAM, None)?;
    if !address.is_unix() {
        socket.set_tcp_nodelay(true)?;
    }
    Ok(socket)
}

fn connect(client: &Socket, to: &SockAddr) -> io::Result<()> {
    let server = socket_for(to)?;
    server.connect(to)?;
    thread::scope(|scope| {
        scope.spawn(|| copy(client, &server));
        copy(&server, client);
    });
    Ok(())
}

fn copy(mut from: &Socket, mut to: &Socket) {
    let ended = match io::copy(&mut from, &mut to) {
        Ok(_) => Shutdown::Write,
        Err(_) => Shutdown::Both,
    };
    // The other end may be gone already.
    let _ = to.shutdown(ended);
}
