//! Checks that the current contracts can read the events in a file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use capture::{Capture, Flow, StoredEvent};
use cli_base::outcome::Failure;
use project::Project;
use project::catalogue::Catalogue;
use serde_json::Value;

/// The event types of a project.
pub struct Contracts {
    /// The newest schema of each type that has one.
    schemas: BTreeMap<String, jsonschema::Validator>,
    /// Types that a service of the catalogue publishes or consumes.
    listed: BTreeSet<String>,
    /// Services whose catalogue entry lists every event that they publish.
    publishers: BTreeSet<String>,
}

/// Problems in a file that do not prevent a replay.
#[derive(Debug, Default)]
pub struct Findings {
    /// Gaps in addition to those that the file lists.
    pub gaps: Vec<String>,
    /// Events that violate their schema.
    pub unreadable: Vec<String>,
    /// The unknown types that `gaps` names already.
    foreign: BTreeSet<String>,
}

impl Contracts {
    /// Compiles the newest schema of each event type, and notes the types that the catalogue lists.
    pub fn of(project: &Project, catalogue: &Catalogue) -> anyhow::Result<Self> {
        let mut schemas = BTreeMap::new();
        // The files are sorted by revision, so the newest wins.
        for file in project.schemas()? {
            let schema = jsonschema::options().should_validate_formats(true).build(&file.schema);
            let schema = schema.map_err(|error| Failure::usage(format!("{}: {error}", file.name)))?;
            schemas.insert(file.type_name(), schema);
        }
        let mut listed = BTreeSet::new();
        for entry in &catalogue.services {
            listed.extend(entry.events.iter().map(|event| event.event_type.to_string()));
            listed.extend(entry.reactions.iter().flat_map(sagamesh_contracts::catalogue::Reaction::types));
        }
        Ok(Self { schemas, listed, publishers: catalogue.services.iter().map(|entry| entry.service.clone()).collect() })
    }

    /// Adds the findings of a file, or of its next part.
    ///
    /// # Errors
    /// A usage error for an unknown event type from one of the project's own services.
    pub fn check(&self, path: &Path, capture: &Capture, mut findings: Findings) -> anyhow::Result<Findings> {
        for flow in &capture.flows {
            let line = |event: &StoredEvent| capture.lines.get(&event.id()).copied().unwrap_or_default();
            for event in flow.events.iter().filter(|event| !event.is_act_record()) {
                let name = event.metadata().event_type.to_string();
                let line = line(event);
                // Skip an event that was dead-lettered in production: it may have been captured because it is unreadable.
                if failed(flow, event) {
                    continue;
                }
                if let Some(schema) = self.schemas.get(&name) {
                    findings
                        .unreadable
                        .extend(violation(schema, event).map(|why| format!("line {line}: {name}: {why}")));
                } else if !self.listed.contains(&name) {
                    if self.publishers.contains(event.service()) {
                        return Err(Failure::usage(format!(
                            "{}: line {line}: unknown event type {name}",
                            path.display()
                        )));
                    }
                    if findings.foreign.insert(name.clone()) {
                        findings.gaps.push(format!(
                            "line {line}: event type {name} is unknown to this project, and is not checked"
                        ));
                    }
                }
            }
            let is_listed =
                capture.header.iter().flat_map(|header| &header.gaps).any(|gap| gap.flows.contains(&flow.id));
            if let Some(orphan) = flow.orphans().next().filter(|_| !is_listed) {
                let line = line(orphan);
                let name = &orphan.metadata().event_type;
                findings.gaps.push(format!("line {line}: the cause of {name} is not in the file"));
            }
        }
        Ok(findings)
    }
}

fn failed(flow: &Flow, event: &StoredEvent) -> bool {
    flow.deliveries.iter().any(|delivery| delivery.event == event.occurrence() && delivery.ending.is_failure())
}

fn violation(schema: &jsonschema::Validator, event: &StoredEvent) -> Option<String> {
    if let Err(error) = envelope::profile::check(&event.raw().body) {
        return Some(error.to_string());
    }
    let body: Value = serde_json::from_slice(&event.raw().body).unwrap_or_default();
    let error = schema.validate(&body).err()?;
    Some(format!("data{}: {error}", error.instance_path().to_string().replace('/', ".")))
}
