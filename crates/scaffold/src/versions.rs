//! Lists the major versions of the events in some contracts, and whether a subscriber can still meet each.

use std::collections::BTreeMap;

use envelope::EventType;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use serde_json::Value;

pub(crate) type Versions = BTreeMap<EventType, Version>;

/// One major version of an event.
pub(crate) struct Version {
    pub(crate) status: Status,
    /// The number of the newest revision.
    pub(crate) revision: u16,
    /// The schema of the newest revision.
    pub(crate) schema: Value,
    /// The schemas of all revisions, oldest first.
    pub(crate) history: Vec<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Published,
    /// The catalogue no longer lists it, but the stream may hold it.
    Stored,
    Retired,
}

/// Of two contracts with the same version, the later one wins.
pub(crate) fn of(all: &[ContractFiles]) -> anyhow::Result<Versions> {
    let mut versions = Versions::new();
    for files in all {
        let folder = ContractFolder::of(files)?;
        let retired = files.retired()?;
        for newest in folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major)) {
            let event_type: EventType = newest.type_name().parse()?;
            let mut published = folder.catalogue.services.iter().flat_map(|entry| &entry.events);
            let status = if published.any(|event| event.event_type == event_type) {
                Status::Published
            } else if retired.contains(&newest.type_name()) {
                Status::Retired
            } else {
                Status::Stored
            };
            let history = folder.revisions(&newest.event, newest.major).iter().map(|it| it.schema.clone()).collect();
            let version = Version { status, revision: newest.revision, schema: newest.schema.clone(), history };
            versions.insert(event_type, version);
        }
    }
    Ok(versions)
}

/// The versions for which a type can be generated: those that have a key and are not retired.
pub(crate) fn consumable(all: &[ContractFiles]) -> anyhow::Result<Versions> {
    let mut versions = of(all)?;
    versions.retain(|_, version| version.status != Status::Retired && version.schema["x-event"]["key"].is_string());
    Ok(versions)
}
