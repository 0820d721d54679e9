//! The addresses that a run prints when it is ready.

use std::fmt;
use std::path::PathBuf;

use client::target::DevRecord;
use project::Project;
use serde::Serialize;

/// The record of a run. As text, it shows the addresses and suggests the next commands.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Table {
    record: DevRecord,
    #[serde(skip)]
    logs: PathBuf,
    /// The label and the address of each process of the services.
    #[serde(skip)]
    processes: Vec<(String, String)>,
}

impl Table {
    pub(super) fn new(record: DevRecord, logs: PathBuf, project: &Project) -> Self {
        let mut processes = Vec::new();
        for (name, records) in &record.services {
            // The record lists the programs, and then a sidecar for each or one relay for all.
            let (programs, label) = match project.service(name) {
                Ok(service) if service.subscribers.is_some() => (records.len() / 2, format!("{name} sidecar")),
                Ok(service) if service.relay => (records.len().saturating_sub(1), format!("{name} relay")),
                _ => (records.len(), String::new()),
            };
            for (index, process) in records.iter().enumerate() {
                processes.push((if index < programs { name } else { &label }.clone(), process.http_url.clone()));
            }
        }
        Self { record, logs, processes }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = self.processes.iter().map(|(label, url)| (label.as_str(), url.clone()));
        let width = self.processes.iter().map(|(label, _)| label.len()).fold(13, usize::max);
        let servers = [("NATS", self.record.nats.url.clone()), ("NATS monitor", self.record.nats.monitor_url.clone())];
        let observer = self.record.observer.iter().map(|observer| ("observer", observer.http_url.clone()));
        for (name, url) in observer.chain(services).chain(servers) {
            writeln!(f, "{name:<width$} {url}")?;
        }
        writeln!(f, "{:<width$} {}", "logs", self.logs.display())?;
        write!(f, "\nwatch the events:  meshctl flows tail\nlist the flows:    meshctl flows list")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn programs_sidecars_and_relays_have_labels_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let file = "project.name = 'p'\nservices.a = { command = ['a'], subscribers = 's.toml' }\n\
                    services.b = { command = ['b'], relay = true }";
        std::fs::write(folder.path().join("mesh.toml"), file).unwrap();
        std::fs::write(folder.path().join("s.toml"), "").unwrap();
        let processes = |count| Vec::from_iter((0..count).map(|pid| json!({ "http_url": "u", "pid": pid })));
        let nats = json!({ "url": "n", "monitor_url": "m", "operator_creds": "c" });
        let record = json!({ "pid": 1, "nats": nats, "services": { "a": processes(4), "b": processes(3) } });
        let project = Project::load(folder.path()).unwrap();
        let table = Table::new(serde_json::from_value(record).unwrap(), PathBuf::new(), &project).to_string();
        let labels: Vec<_> = table.lines().filter_map(|line| line.strip_suffix(" u")).map(str::trim).collect();
        assert_eq!(labels, ["a", "a", "a sidecar", "a sidecar", "b", "b", "b relay"]);
    }
}
