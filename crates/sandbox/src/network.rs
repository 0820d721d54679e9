//! Gives the services of a sandbox a network of their own, so that no handler reaches a real provider.
//!
//! Only the services and their sidecars run in that namespace. This process, its builds and its servers stay outside, and each port
//! that has to be reached from the other side gets a [`Passage`].

mod holder;
mod namespace;
mod passage;

use std::io::{ErrorKind, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use cli_base::confirm::confirm;
use cli_base::outcome::Failure;
use cli_base::output::say;
use project::Service;
use sagamesh_testkit::Program;
use tokio::sync::OnceCell;

use crate::errors::exit_on_signal;
pub use holder::{HOLDER_COMMAND, Holder};
use namespace::Namespace;
pub use namespace::Passage;

const V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);
/// The ways in which an address names this machine.
const LOOPBACK: [(&str, &[IpAddr]); 3] = [("localhost:", &[V4, V6]), ("127.0.0.1:", &[V4]), ("[::1]:", &[V6])];

/// The flag `--network`. All sandboxes of a command share one network, so the user is asked only once.
#[derive(Debug, Clone, Default, Args)]
pub struct Isolation {
    /// Whether the services of a sandbox can reach the network
    #[arg(long, env = "SAGAMESH_NETWORK", value_enum, value_name = "MODE", default_value_t)]
    network: Mode,
    #[arg(skip)]
    opened: Arc<OnceCell<Network>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// They get a network of their own. Where this machine cannot give them one, ask
    #[default]
    Isolated,
    /// The same, but run without asking, as in CI
    PreferIsolated,
    /// They use this machine's network
    Host,
}

/// The network in which a service runs. The default is that of this machine.
#[derive(Debug, Clone, Default)]
pub struct Network(Option<Arc<Namespace>>);

impl Isolation {
    /// For handlers that have just run on this machine's network anyway.
    pub fn without_asking() -> Self {
        Self { network: Mode::PreferIsolated, ..Self::default() }
    }

    /// The network for the services of a sandbox.
    ///
    /// # Errors
    /// A usage error if they cannot have their own, and the user has not agreed to that.
    pub async fn network(&self) -> anyhow::Result<Network> {
        self.opened.get_or_try_init(|| self.open()).await.cloned()
    }

    async fn open(&self) -> anyhow::Result<Network> {
        if self.network == Mode::Host {
            return Ok(Network::default());
        }
        let problem = match Namespace::create().await {
            Ok(namespace) => return Ok(Network(Some(Arc::new(namespace)))),
            Err(why) => {
                format!("the sandbox cannot have a network of its own ({why:#}), so a handler can reach real providers")
            }
        };
        match self.network {
            Mode::Isolated => ask(&problem)?,
            _ => say(format_args!("warning: {problem}")),
        }
        Ok(Network::default())
    }
}

fn ask(problem: &str) -> anyhow::Result<()> {
    let _exit = exit_on_signal()?;
    if std::io::stdin().is_terminal() && confirm(problem, "run anyway", 1, false)? {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{problem}: to run anyway, pass `--network prefer-isolated`, or set SAGAMESH_NETWORK to that"
    )))
}

impl Network {
    /// Lets a program run in this network.
    pub(crate) fn enclose(&self, program: Program) -> Program {
        match &self.0 {
            Some(namespace) => namespace.enclose(program),
            None => program,
        }
    }

    /// Lets the services reach a server on this machine's loopback, under the same address.
    pub fn let_out(&self, server: SocketAddr) -> anyhow::Result<Option<Passage>> {
        self.0.as_ref().map(|namespace| namespace.let_out(server)).transpose()
    }

    /// Lets this machine reach a service, under the same address.
    pub(crate) fn let_in(&self, service: SocketAddr) -> anyhow::Result<Option<Passage>> {
        self.0.as_ref().map(|namespace| namespace.let_in(service)).transpose()
    }

    /// Lets the services reach the mocks that a service's `replay_env` names. A port on which nothing listens yet stays free, since
    /// the service may be about to open it itself.
    pub fn let_out_to_mocks(&self, service: &Service) -> anyhow::Result<()> {
        let Some(namespace) = &self.0 else { return Ok(()) };
        let may_be_served = |address: &SocketAddr| {
            TcpListener::bind(address).is_err_and(|error| error.kind() != ErrorKind::AddrNotAvailable)
        };
        let named = service.replay_env.values().flat_map(|value| loopback_addresses(value));
        named.filter(may_be_served).try_for_each(|mock| namespace.keep_open(mock))
    }
}

/// The ports of this machine that a variable's value names, alone or in URLs.
fn loopback_addresses(value: &str) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for (host, ips) in LOOPBACK {
        for (start, _) in value.match_indices(host) {
            let is_another_host = value[..start].ends_with(|it: char| it.is_alphanumeric() || ".-".contains(it));
            let digits = value[start + host.len()..].split(|it: char| !it.is_ascii_digit()).next().unwrap_or_default();
            if !is_another_host && let Ok(port) = digits.parse() {
                addresses.extend(ips.iter().map(|ip| SocketAddr::new(*ip, port)));
            }
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_of_this_machine_counts_as_a_mock() {
        for (value, expected) in [
            ("http://127.0.0.1:9000/v1", "127.0.0.1:9000"),
            ("redis://user:secret@localhost:6379", "127.0.0.1:6379 [::1]:6379"),
            ("127.0.0.1:1,[::1]:2", "127.0.0.1:1 [::1]:2"),
            ("https://bank.example:443", ""),
            ("notlocalhost:80 a.localhost:80 localhost:99999 localhost:", ""),
        ] {
            let found = Vec::from_iter(loopback_addresses(value).iter().map(ToString::to_string));
            assert_eq!(found.join(" "), expected, "{value}");
        }
    }
}
