//! Installs and runs the third-party outbox libraries.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::Deserialize;
use testkit::{ChildProcess, Program, install};

use crate::drained::{self, Drained};
use crate::rig::Rig;

/// A third-party outbox library.
pub(super) struct Peer {
    /// The package and its version, as they are pinned.
    pub(super) name: &'static str,
    /// The name of the peer's database, role and stream. PostgreSQL reserves names that begin with `pg_`.
    label: &'static str,
    script: &'static str,
    language: Language,
}

/// The language of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Language {
    Python,
    JavaScript,
}

/// Every peer, each with the settings that its script explains.
pub(super) const PEERS: [Peer; 3] = [
    Peer {
        name: "nats-outbox 0.1.0",
        label: "nats_outbox",
        script: "nats_outbox_relay.py",
        language: Language::Python,
    },
    Peer {
        name: "faststream-outbox 0.19.0",
        label: "faststream_outbox",
        script: "faststream_outbox_relay.py",
        language: Language::Python,
    },
    Peer {
        name: "pg-transactional-outbox 0.5.7",
        label: "transactional_outbox",
        script: "pg_transactional_outbox_relay.js",
        language: Language::JavaScript,
    },
];

const REQUIREMENTS: &str = include_str!("../../peers/requirements.txt");
const MANIFEST: &str = include_str!("../../peers/package.json");
const LOCK: &str = include_str!("../../peers/package-lock.json");

/// The longest that a peer may take.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// The result that a script prints once the stream holds every event.
#[derive(Debug, PartialEq, Deserialize)]
struct Printed {
    facts: usize,
    seconds: f64,
}

/// The packages of all peers, at their pinned versions.
pub(super) struct Installed {
    python: PathBuf,
    node: PathBuf,
}

impl Installed {
    /// Installs missing packages into the cache.
    pub(super) async fn prepare() -> anyhow::Result<Self> {
        Ok(Self {
            python: install::python_packages(REQUIREMENTS).await?,
            node: install::node_packages(MANIFEST, LOCK).await?,
        })
    }

    /// Gives the peer its own database and stream, and has it drain this many events.
    pub(super) async fn run(&self, peer: &Peer, rig: &Rig, events: usize) -> anyhow::Result<Drained> {
        let place = rig.peer_resources(peer.label).await?;
        let (interpreter, path, packages) = match peer.language {
            Language::Python => ("python3", "PYTHONPATH", &self.python),
            Language::JavaScript => ("node", "NODE_PATH", &self.node),
        };
        let program = Program::new(peer.label, interpreter)
            .arg(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/peers")).join(peer.script))
            .args(["--database", &place.database, "--nats", &rig.nats.url()])
            .args(["--stream", &place.stream, "--subject", &place.subject, "--facts", &events.to_string()])
            .env(path, packages)
            .env("PYTHONDONTWRITEBYTECODE", "1");
        let process = ChildProcess::spawn(program)?;
        let status = process.wait_exit(TIME_LIMIT).await?;
        ensure!(status.success(), "{} ended with {status}:\n{}", peer.name, process.log_tail(30));
        let output = std::fs::read_to_string(process.log_path())?;
        let printed = result(&output).with_context(|| format!("{} printed no result:\n{output}", peer.name))?;
        ensure!(printed.facts == events, "{} drained {} of {events} events", peer.name, printed.facts);
        let reordered = drained::reordered(rig, &place.stream, events).await.context(peer.name)?;
        Ok(Drained { rate: events as f64 / printed.seconds, reordered })
    }
}

/// Parses the last line that is a result, since libraries may print other lines around it.
fn result(output: &str) -> Option<Printed> {
    output.lines().rev().find_map(|line| serde_json::from_str(line).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_names_match_the_pinned_versions() {
        for peer in &PEERS {
            let (package, version) = peer.name.split_once(' ').unwrap();
            let (list, pinned) = match peer.language {
                Language::Python => (REQUIREMENTS, format!("{package}=={version} ")),
                Language::JavaScript => (MANIFEST, format!("\"{package}\": \"{version}\"")),
            };
            assert!(list.contains(&pinned), "{} is not pinned", peer.name);
        }
    }

    #[test]
    fn a_result_is_found_among_other_output() {
        let output = "a warning\n{\"facts\": 20, \"seconds\": 0.5}\nclosed\n";
        assert_eq!(result(output), Some(Printed { facts: 20, seconds: 0.5 }));
        assert_eq!(result("a warning\n{\"facts\": 20}\n"), None);
    }
}
