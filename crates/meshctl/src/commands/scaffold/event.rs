//! `new event`: generates an event type and registers it with its service.

use std::path::PathBuf;

use clap::Args;
use contracts::catalogue::FactEntry;
use serde_json::Value;

use super::changes::Changes;
use super::name::{self, Name};
use super::source_file::read;
use super::{fill, source_file, template};
use crate::base::json::read_json;
use crate::base::outcome::Failure;
use crate::project::Project;

/// The root of the crate with a project's events.
pub(super) const EVENTS: &str = "events/src/lib.rs";

#[derive(Debug, Clone, Args)]
pub(super) struct NewEvent {
    /// The event's name, in the past tense, such as HotelBooked
    #[arg(value_parser = Name::parse_event)]
    name: Name,
    /// The service that publishes it
    #[arg(long)]
    service: String,
    /// The field that orders the events [default: the key of the project's other events, else id]
    #[arg(long, value_name = "FIELD")]
    key: Option<String>,
}

impl NewEvent {
    pub(super) fn changes(&self, project: &Project) -> anyhow::Result<Changes> {
        let Self { name, service, .. } = self;
        let main = source_file::of_service(project, service)?;
        if !project.service(service)?.database {
            return Err(Failure::usage(format!(
                "{service} has no database, so it cannot publish: name another service"
            )));
        }
        let (key, field) = self.key_field(project)?;
        let (camel, words) = (name.camel(), name.snake().replace('_', " "));
        let sentence = format!("Published by {service}: {words}");
        let values = [
            ("sentence", &*sentence),
            ("service", service),
            ("event", name.snake()),
            ("Event", &camel),
            ("key", &key),
            ("field", &field),
        ];
        let mut changes = Changes::new(&project.root);
        let path = add_module(&mut changes, project, name, fill(template!("service/event.rs.in"), &values))?;
        changes.edit(main, |text| source_file::add_call(text, service, &format!(".event::<events::{camel}>()")))?;
        changes.next = format!(
            "Next: add its fields in {}, list it in the `publishes![]` of what publishes it, and run `meshctl sync`.",
            path.display()
        );
        Ok(changes)
    }

    /// Chooses the key field. The events of a flow share a key, so the default is that of an existing event, preferably of the
    /// same service.
    fn key_field(&self, project: &Project) -> anyhow::Result<(String, String)> {
        let mut events = published(project)?;
        events.sort_by_key(|event| event.event_type.domain != self.service);
        let other: Value = events.first().and_then(|event| schema(project, event).ok()).unwrap_or_default();
        let key = self.key.as_deref().or(other["x-event"]["key"].as_str()).unwrap_or("id");
        let shape = &other["properties"][key];
        if shape["type"] == "string" && shape["format"] != "uuid" {
            let (ident, field) = name::field(key, "String");
            let pattern = shape["pattern"].as_str().unwrap_or(r"^\S+$");
            return Ok((ident, format!("#[schemars(pattern({pattern:?}))]\n    {field}")));
        }
        Ok(name::field(key, "uuid::Uuid"))
    }
}

/// Adds a module to the `events` crate and re-exports its type. Returns the new file.
pub(super) fn add_module(
    changes: &mut Changes,
    project: &Project,
    name: &Name,
    code: String,
) -> anyhow::Result<PathBuf> {
    let (module, camel) = (name.snake(), name.camel());
    if exports(project, &camel)? {
        return Err(Failure::usage(format!("{EVENTS} has a `{camel}` already: choose another name")));
    }
    let path = PathBuf::from(EVENTS).with_file_name(format!("{module}.rs"));
    changes.create(&path, code);
    changes.edit(EVENTS, |text| {
        let text = source_file::add_item(text, "pub use ", &format!("pub use {module}::{camel};"));
        Ok(source_file::add_item(&text, "pub mod ", &format!("pub mod {module};")))
    })?;
    Ok(path)
}

/// Whether the root of the `events` crate has a type of this name.
pub(super) fn exports(project: &Project, camel: &str) -> anyhow::Result<bool> {
    let text = read(&project.root.join(EVENTS))?;
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    Ok(code.flat_map(|line| line.split(|character: char| !character.is_alphanumeric())).any(|word| word == camel))
}

/// Every major version of every event in the project's catalogue.
pub(super) fn published(project: &Project) -> anyhow::Result<Vec<FactEntry>> {
    Ok(project.catalogue()?.services.into_iter().flat_map(|entry| entry.facts).collect())
}

/// The folder with an event's schemas and samples.
pub(super) fn folder(project: &Project, event: &FactEntry) -> PathBuf {
    project.contracts.join(format!("schemas/{}/v{}", event.event_type.fact(), event.event_type.major))
}

pub(super) fn schema(project: &Project, event: &FactEntry) -> anyhow::Result<Value> {
    read_json(&folder(project, event).join(format!("r{}.schema.json", event.revision)))
}
