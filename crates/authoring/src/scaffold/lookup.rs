//! Finds an event by the name that a user has typed, in this project's contracts or another's.

use std::path::{Path, PathBuf};

use clap::Args;
use cli_base::json::{json_files, read_json};
use cli_base::outcome::Failure;
use contracts::catalogue::FactEntry;
use envelope::EventType;
use heck::ToSnakeCase;
use project::contracts::folder::ContractFolder;
use project::{FILE, Project};
use serde_json::{Value, json};

/// Where to find a consumed event.
#[derive(Debug, Clone, Args)]
pub(super) struct Source {
    /// The event that it consumes: TripRequested, or trips.trip_requested
    #[arg(long, value_name = "EVENT")]
    pub(super) on: String,
    /// For another project's event: that project's folder, or its contracts folder
    #[arg(long, value_name = "DIR")]
    pub(super) from: Option<PathBuf>,
    /// For another project's event whose contracts are not available: the name of its key field
    #[arg(long, value_name = "FIELD", conflicts_with = "from")]
    pub(super) key: Option<String>,
}

impl Source {
    /// Finds the event. Returns its type, its schema, and a sample if this project has one.
    pub(super) fn find(&self, project: &Project) -> anyhow::Result<(EventType, Value, Option<PathBuf>)> {
        if let Some(folder) = &self.from {
            return self.in_folder(folder).map(|(event_type, schema)| (event_type, schema, None));
        }
        let own = published(project)?;
        let Some(found) = self.choose(own.iter().map(|event| (&event.event_type, event)))? else {
            return self.by_key(&own).map(|(event_type, schema)| (event_type, schema, None));
        };
        let samples = json_files(&folder(project, found).join("samples")).unwrap_or_default();
        Ok((found.event_type.clone(), schema(project, found)?, samples.into_iter().next()))
    }

    /// Selects the newest major version of the event given by `--on`.
    fn choose<'a, T>(&self, events: impl Iterator<Item = (&'a EventType, T)>) -> anyhow::Result<Option<T>> {
        let words = |name: &str| name.split('.').map(str::to_snake_case).collect::<Vec<_>>();
        let is_named = |event: &EventType| match self.on.matches('.').count() {
            0 => words(&event.name) == words(&self.on),
            1 => words(&event.qualified_name()) == words(&self.on),
            _ => words(&event.to_string()) == words(&self.on),
        };
        let mut named: Vec<_> = events.filter(|(event, _)| is_named(event)).collect();
        named.sort_by_key(|(event, _)| *event);
        if let [(one, _), .., (other, _)] = &named[..]
            && !one.same_event(other)
        {
            return Err(Failure::usage(format!(
                "--on {} is {} or {}: name one",
                self.on,
                one.qualified_name(),
                other.qualified_name()
            )));
        }
        Ok(named.pop().map(|(_, found)| found))
    }

    fn in_folder(&self, folder: &Path) -> anyhow::Result<(EventType, Value)> {
        let contracts = if folder.join(FILE).is_file() { Project::load(folder)?.contracts } else { folder.to_owned() };
        let mut events = Vec::new();
        for file in ContractFolder::read(&contracts)?.schemas {
            events.push((file.type_name().parse::<EventType>()?, file.schema));
        }
        let found = self.choose(events.iter().map(|event| (&event.0, event)))?;
        found.cloned().ok_or_else(|| {
            let known = listed(events.iter().map(|(event_type, _)| event_type));
            Failure::usage(format!("{} has no event `{}`; its events are {known}", contracts.display(), self.on))
        })
    }

    /// Builds a minimal schema for an event of which only the key field is known.
    fn by_key(&self, own: &[FactEntry]) -> anyhow::Result<(EventType, Value)> {
        let event_type = self.on.parse().or_else(|_| format!("{}.v1", self.on).parse::<EventType>());
        let (Ok(event_type), Some(key)) = (event_type, &self.key) else {
            return Err(Failure::usage(format!(
                "this project has no event `{}`; its events are {}. For another project's event, add --from with that \
                 project's folder, or write --on DOMAIN.EVENT --key FIELD",
                self.on,
                listed(own.iter().map(|event| &event.event_type))
            )));
        };
        let field = json!({ "type": "string", "description": "The key." });
        Ok((
            event_type,
            json!({ "properties": { key: field }, "required": [key], "type": "object", "x-event": { "key": key } }),
        ))
    }
}

fn listed<'a>(events: impl Iterator<Item = &'a EventType>) -> String {
    let mut names: Vec<String> = events.map(EventType::qualified_name).collect();
    names.dedup();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Every major version of every event in the project's catalogue.
pub(super) fn published(project: &Project) -> anyhow::Result<Vec<FactEntry>> {
    Ok(project.catalogue()?.services.into_iter().flat_map(|entry| entry.facts).collect())
}

/// The folder with an event's schemas and samples.
fn folder(project: &Project, event: &FactEntry) -> PathBuf {
    project.contracts.join(format!("schemas/{}/v{}", event.event_type.qualified_name(), event.event_type.major))
}

pub(super) fn schema(project: &Project, event: &FactEntry) -> anyhow::Result<Value> {
    read_json(&folder(project, event).join(format!("r{}.schema.json", event.revision)))
}
