//! The addresses that a run prints when it is ready.

use std::fmt;
use std::path::PathBuf;

use serde::Serialize;

use crate::client::target::RunRecord;
use crate::project::Project;

/// The record of a run. As text, it shows the addresses and suggests the next commands.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Table {
    record: RunRecord,
    #[serde(skip)]
    logs: PathBuf,
    #[serde(skip)]
    next: &'static str,
}

impl Table {
    pub(super) fn new(record: RunRecord, logs: PathBuf, project: &Project) -> Self {
        let next = if project.demo.is_shop() {
            "place an order:    meshctl order --wait\nsee its timeline:  meshctl flows show ORDER_ID"
        } else {
            "watch the events:  meshctl flows tail\nlist the flows:    meshctl flows list"
        };
        Self { record, logs, next }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services =
            self.record.mesh.services.iter().flat_map(|(name, replicas)| {
                replicas.iter().map(move |replica| (name.as_str(), replica.http_url.clone()))
            });
        let servers =
            [("NATS", self.record.mesh.nats.url.clone()), ("NATS monitor", self.record.mesh.nats.monitor_url.clone())];
        let observer = self.record.observer.iter().map(|observer| ("observer", observer.http_url.clone()));
        for (name, url) in observer.chain(services).chain(servers) {
            writeln!(f, "{name:<13} {url}")?;
        }
        writeln!(f, "{:<13} {}", "logs", self.logs.display())?;
        write!(f, "\n{}", self.next)
    }
}
