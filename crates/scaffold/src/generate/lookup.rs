//! Finds an event by the name that a user has typed, in this project's contracts or another's.

use std::path::PathBuf;

use clap::Args;
use cli_base::json::{json_files, read_json};
use cli_base::outcome::Failure;
use cli_base::output::say;
use envelope::EventType;
use heck::ToSnakeCase;
use project::Project;
use project::contracts::files::ContractFiles;
use sagamesh_contracts::catalogue::EventEntry;
use serde_json::{Value, json};

use crate::versions::{self, Versions};

/// Where to find a consumed event.
#[derive(Debug, Clone, Args)]
pub(super) struct Source {
    /// The event that it consumes: TripRequested, or trips.trip_requested
    #[arg(long, value_name = "EVENT")]
    pub(super) on: String,
    /// Also pull another project's contracts from its folder, as `meshctl contracts pull` does
    #[arg(long, value_name = "DIR")]
    pub(super) from: Vec<PathBuf>,
    /// For another project's event whose contracts are not available: the name of its key field
    #[arg(long, value_name = "FIELD", conflicts_with = "from")]
    pub(super) key: Option<String>,
    /// In a saga: the name of its step, if a namesake from another domain has the default one.
    #[arg(skip)]
    pub(super) step: Option<String>,
}

/// The event that a [`Source`] names.
pub(super) struct FoundEvent {
    pub(super) event_type: EventType,
    pub(super) schema: Value,
    /// The file of a sample, if the event is this project's own and has one.
    pub(super) sample: Option<PathBuf>,
}

impl Source {
    pub(super) fn find(&self, project: &Project) -> anyhow::Result<FoundEvent> {
        let own = published(project)?;
        let candidates = own.iter().filter(|_| self.from.is_empty());
        let Some(found) = self.choose(candidates.map(|event| (&event.event_type, event)))? else {
            return self.find_foreign(project, &own);
        };
        let samples = json_files(&folder(project, found).join("samples")).unwrap_or_default();
        let sample = samples.into_iter().next();
        Ok(FoundEvent { event_type: found.event_type.clone(), schema: schema(project, found)?, sample })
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

    /// Whether the event is in the contracts of `--from`, or without that flag in the pulled ones.
    pub(super) fn is_foreign(&self, project: &Project) -> anyhow::Result<bool> {
        Ok(self.choose(self.foreign(project)?.iter())?.is_some())
    }

    fn foreign(&self, project: &Project) -> anyhow::Result<Versions> {
        let named: Vec<_> =
            self.from.iter().map(|folder| ContractFiles::of_team(folder)).collect::<anyhow::Result<_>>()?;
        versions::consumable(&if named.is_empty() { ContractFiles::pulled(project)? } else { named })
    }

    fn find_foreign(&self, project: &Project, own: &[EventEntry]) -> anyhow::Result<FoundEvent> {
        let foreign = self.foreign(project)?;
        if let Some((event_type, version)) = self.choose(foreign.iter().map(|found| (found.0, found)))? {
            return Ok(FoundEvent { event_type: event_type.clone(), schema: version.schema.clone(), sample: None });
        }
        if self.from.is_empty() {
            return self.by_key(&listed(own.iter().map(|event| &event.event_type).chain(foreign.keys())));
        }
        let folders = Vec::from_iter(self.from.iter().map(|folder| folder.display().to_string())).join(" with ");
        Err(Failure::usage(format!("{folders} has no event `{}`; its events are {}", self.on, listed(foreign.keys()))))
    }

    /// Warns of each older version of another project's event that the stream may hold. Only the team can write the upcast, so
    /// `add_type` generates the type that it starts from, and returns its name.
    pub(super) fn offer_older_versions(
        &self,
        project: &Project,
        read: &EventType,
        mut add_type: impl FnMut(&EventType, &Value) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        for (older, version) in self.foreign(project)? {
            if older.same_event(read) && older.major < read.major {
                let name = add_type(&older, &version.schema)?;
                say(format_args!(
                    "warning: the stream may hold events that exist only as {older}. To receive them, declare an upcast \
                     from the generated type {name} before you first deploy this subscriber"
                ));
            }
        }
        Ok(())
    }

    /// Builds a minimal schema for an event of which only the key field is known.
    fn by_key(&self, known: &str) -> anyhow::Result<FoundEvent> {
        let event_type = self.on.parse().or_else(|_| format!("{}.v1", self.on).parse::<EventType>());
        let (Ok(event_type), Some(key)) = (event_type, &self.key) else {
            return Err(Failure::usage(format!(
                "this project has no event `{}`; its events are {known}. For another project's event, run `meshctl \
                 contracts pull`, add --from with that project's folder, or write --on DOMAIN.EVENT --key FIELD",
                self.on
            )));
        };
        let field = json!({ "type": "string", "description": "The key." });
        let schema =
            json!({ "properties": { key: field }, "required": [key], "type": "object", "x-event": { "key": key } });
        Ok(FoundEvent { event_type, schema, sample: None })
    }
}

fn listed<'a>(events: impl Iterator<Item = &'a EventType>) -> String {
    let mut names: Vec<String> = events.map(EventType::qualified_name).collect();
    names.dedup();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Every major version of every event in the project's catalogue.
pub(super) fn published(project: &Project) -> anyhow::Result<Vec<EventEntry>> {
    Ok(project.catalogue()?.services.into_iter().flat_map(|entry| entry.events).collect())
}

/// The folder with an event's schemas and samples.
fn folder(project: &Project, event: &EventEntry) -> PathBuf {
    project.contracts.join(format!("schemas/{}/v{}", event.event_type.qualified_name(), event.event_type.major))
}

pub(super) fn schema(project: &Project, event: &EventEntry) -> anyhow::Result<Value> {
    read_json(&folder(project, event).join(format!("r{}.schema.json", event.revision)))
}
