//! Says what a pull has changed, by service and by event.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use project::Project;
use project::contracts::compatible::problems;
use project::contracts::files::ContractFiles;
use project::contracts::folder::clean;
use serde::Serialize;
use serde_json::Value;

use crate::versions::{self, Status, Version};

/// The result of a pull.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    changes: Vec<Change>,
    /// The project's own files in which a type was added or updated.
    pub(super) types: Vec<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Change {
    action: &'static str,
    /// A service, or a version of an event.
    subject: String,
    details: Vec<String>,
}

/// A service's texts by path.
type Texts = BTreeMap<String, String>;

impl Report {
    pub(super) fn between(before: &[ContractFiles], after: &[ContractFiles]) -> anyhow::Result<Self> {
        let mut report = Self::default();
        report.compare(&texts(before), &texts(after), changed_parts);
        report.compare(&versions::of(before)?, &versions::of(after)?, changes_of_version);
        Ok(report)
    }

    fn compare<K: Ord + fmt::Display, V>(
        &mut self,
        before: &BTreeMap<K, V>,
        after: &BTreeMap<K, V>,
        differences: fn(&V, &V) -> Vec<String>,
    ) {
        for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            let (action, details) = match (before.get(key), after.get(key)) {
                (None, _) => ("added", Vec::new()),
                (_, None) => ("removed", Vec::new()),
                (Some(old), Some(new)) => match differences(old, new) {
                    details if details.is_empty() => continue,
                    details => ("updated", details),
                },
            };
            self.changes.push(Change { action, subject: key.to_string(), details });
        }
    }

    /// Whether `sync` has work to do. A service with a hand-written `subscribers.toml` gets its needs from the pulled schemas.
    pub(super) fn outdates(&self, project: &Project) -> bool {
        let has_untyped = project.services.iter().any(|it| it.subscribers.is_some() && it.describe.is_none());
        !self.types.is_empty() || (has_untyped && !self.changes.is_empty())
    }
}

fn texts(services: &[ContractFiles]) -> BTreeMap<String, Texts> {
    let of = |service: &ContractFiles| -> Texts {
        service.files.iter().map(|(name, bytes)| (name.clone(), clean(bytes))).collect()
    };
    services.iter().map(|service| (format!("service {}", service.name), of(service))).collect()
}

/// The parts of a contracts folder that differ, such as `needs` or `roles`.
fn changed_parts(old: &Texts, new: &Texts) -> Vec<String> {
    let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
    let parts: BTreeSet<&str> = changed.filter_map(|name| name.split(['/', '.']).next()).collect();
    parts.into_iter().map(str::to_owned).collect()
}

fn changes_of_version(old: &Version, new: &Version) -> Vec<String> {
    let mut details = Vec::new();
    if old.status != new.status {
        details.push(String::from(match new.status {
            Status::Published => "published again",
            Status::Stored => "no longer published",
            Status::Retired => "retired",
        }));
    }
    if old.schema != new.schema {
        details.push(format!("revision {}", new.revision));
    }
    let added = new_fields(&old.schema, &new.schema);
    if !added.is_empty() {
        details.push(format!("new fields: {}", added.join(", ")));
    }
    details.extend(problems(&old.schema, &new.schema));
    details
}

fn new_fields(old: &Value, new: &Value) -> Vec<String> {
    let mut paths = new.get("items").map(|items| new_fields(&old["items"], items)).unwrap_or_default();
    for (name, field) in new["properties"].as_object().into_iter().flatten() {
        match old["properties"].get(name) {
            Some(known) => paths.extend(new_fields(known, field).iter().map(|inner| format!("{name}.{inner}"))),
            None => paths.push(name.clone()),
        }
    }
    paths
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.changes.is_empty() && self.types.is_empty() {
            return writeln!(f, "the pulled contracts are up to date");
        }
        for Change { action, subject, details } in &self.changes {
            let colon = if details.is_empty() { "" } else { ": " };
            writeln!(f, "{action:<7} {subject}{colon}{}", details.join(", ").replace('\n', "\\n"))?;
        }
        self.types.iter().try_for_each(|path| writeln!(f, "wrote   {}", path.display()))
    }
}
