//! `new event`: generates an event type and registers it with its service.

use std::path::PathBuf;

use clap::Args;
use cli_base::outcome::Failure;
use project::Project;
use serde_json::Value;

use super::changes::Changes;
use super::library::Code;
use super::lookup::{published, schema};
use super::name::{self, Name};
use super::source_file::read;
use super::{fill, source_file, template};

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
        let mut changes = Changes::new(&project.root);
        let camel = name.camel();
        let other = self.other_schema(project)?;
        let key = self.key.as_deref();
        if let Some(code) = Code::of(project, service)? {
            return code.add_event(&mut changes, name, &other, key).map(|()| changes);
        }
        let main = source_file::of_service(project, service)?;
        if !project.service(service)?.database {
            return Err(Failure::usage(format!(
                "{service} has no database, so it cannot publish: name another service"
            )));
        }
        let path = add(&mut changes, project, name, service, &Key::like(&other, key))?;
        changes.edit(main, |text| source_file::add_call(text, service, &format!(".event::<events::{camel}>()")))?;
        changes.next = format!(
            "Next: add its fields in {}, list it in the `publishes![]` of what publishes it, and run `meshctl sync`.",
            path.display()
        );
        Ok(changes)
    }

    /// The schema of an existing event, preferably of the same service. The events of a flow share a key, so its key is the
    /// default.
    fn other_schema(&self, project: &Project) -> anyhow::Result<Value> {
        let mut events = published(project)?;
        events.sort_by_key(|event| event.event_type.domain != self.service);
        Ok(events.first().and_then(|event| schema(project, event).ok()).unwrap_or_default())
    }
}

/// The key field of a generated event.
pub(super) struct Key {
    pub(super) ident: String,
    pub(super) rust_type: &'static str,
    declaration: String,
}

impl Key {
    /// Copies a field from another event's schema: the one called `name`, or else its key.
    pub(super) fn like(schema: &Value, name: Option<&str>) -> Self {
        let key = name.or(schema["x-event"]["key"].as_str()).unwrap_or("id");
        let shape = &schema["properties"][key];
        let rust_type = match shape["type"].as_str() {
            Some("string") if shape["format"] != "uuid" => "String",
            Some("integer") => "i64",
            _ => "uuid::Uuid",
        };
        let ident = name::ident(key);
        let mut declaration = name::declaration(&ident, key, rust_type);
        if rust_type == "String" {
            let pattern = shape["pattern"].as_str().unwrap_or(r"^\S+$");
            declaration = format!("#[schemars(pattern({pattern:?}))]\n    {declaration}");
        }
        Self { ident, rust_type, declaration }
    }
}

/// Adds an event that has only its key. Returns the new file.
pub(super) fn add(
    changes: &mut Changes,
    project: &Project,
    name: &Name,
    service: &str,
    key: &Key,
) -> anyhow::Result<PathBuf> {
    let sentence = format!("Published by {service}: {}", name.snake().replace('_', " "));
    let values = [
        ("sentence", &*sentence),
        ("service", service),
        ("event", name.snake()),
        ("Event", &name.camel()),
        ("key", &key.ident),
        ("field", &key.declaration),
    ];
    add_module(changes, project, name, fill(template!("service/event.rs.in"), &values))
}

/// Adds a module to the `events` crate and re-exports its type. Returns the new file.
pub(super) fn add_module(
    changes: &mut Changes,
    project: &Project,
    name: &Name,
    code: String,
) -> anyhow::Result<PathBuf> {
    let module = name.snake();
    let camel = name.camel();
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
