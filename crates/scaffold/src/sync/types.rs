//! Generates each package's `types` module: the events that are published outside it, for Zod or Pydantic.
//!
//! The types are a consumer's. They have no patterns or ranges, which bind only the publisher, and take any code.

mod python;
mod shape;
mod typescript;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use envelope::EventType;
use heck::ToUpperCamelCase;
use project::Project;
use project::language::Language;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::Value;

use super::plan::{GENERATED, Plan};
use super::schemas::Schemas;
pub(crate) use python::attribute;

/// Names that a generated module imports, or that Python reserves.
const RESERVED: [&str; 8] = ["Any", "AwareDatetime", "Event", "False", "Field", "Model", "None", "True"];

/// Marks the copy of an event whose name another had first. Only its type gets the domain, so that no import breaks.
pub(crate) const PREFIXED: &str = "x-prefixed";

/// One major version of an event, in a generated module.
struct Declaration<'a> {
    name: String,
    event_type: &'a EventType,
    key: &'a str,
    body: shape::Object,
}

/// The text of every module. `services` take precedence over the files.
pub(super) fn modules(
    plan: &Plan,
    project: &Project,
    services: &[ServiceDescription],
) -> anyhow::Result<BTreeMap<PathBuf, String>> {
    let mut modules = BTreeMap::new();
    for service in &project.services {
        let Some(path) = service.types.as_ref().filter(|path| !modules.contains_key(*path)) else { continue };
        plan.check_generated(path)?;
        let schemas = outside(plan, project, &service.directory, services)?;
        let declarations = Vec::from_iter(schemas.iter().map(|(event_type, schema)| Declaration {
            name: name(event_type, &schemas),
            event_type,
            key: schema["x-event"]["key"].as_str().unwrap_or_default(),
            body: shape::Object::of(schema),
        }));
        let head = format!("{GENERATED}: the events that are published outside this package. Do not edit it.");
        let text = match Language::of_file(path) {
            Some(Language::Python) => python::module(&head, &declarations),
            _ => typescript::module(&head, &declarations),
        };
        modules.insert(path.clone(), text);
    }
    Ok(modules)
}

/// Whether the event is declared in the code of this directory.
pub(crate) fn is_of_package(project: &Project, directory: &Path, event_type: &EventType) -> bool {
    project.library_services().any(|service| service.directory == directory && service.name == event_type.domain)
}

/// The events in the module of a package.
pub(crate) fn known(project: &Project, directory: &Path) -> anyhow::Result<BTreeMap<EventType, Value>> {
    outside(&Plan::new(&project.root), project, directory, &[])
}

/// Every major version that the project has ever had, for upcasts, and other projects' events that the package has a copy of.
fn outside(
    plan: &Plan,
    project: &Project,
    directory: &Path,
    services: &[ServiceDescription],
) -> anyhow::Result<Schemas> {
    let mut schemas = Schemas::new();
    for service in project.library_services().filter(|service| service.directory == directory) {
        for path in plan.files_below(&project.contracts.join("needs").join(&service.name))? {
            let need: Value = plan.json(&path)?.unwrap_or_default();
            let event_type = need["x-event"]["type"].as_str().and_then(|name| name.parse().ok());
            schemas.extend(event_type.map(|event_type| (event_type, need)));
        }
    }
    let (_, folder) = plan.schemas(project)?;
    // Later revisions come last.
    for file in folder.schemas {
        schemas.extend(file.type_name().parse().ok().map(|event_type| (event_type, file.schema)));
    }
    let described = services.iter().flat_map(|service| &service.events);
    schemas.extend(described.map(|event| (event.entry.event_type.clone(), event.schema.clone())));
    // A library refuses an event without its key, which would hide the check that names the mistake in its schema.
    let has_key = |it: &Value| it["required"].as_array().is_some_and(|names| names.contains(&it["x-event"]["key"]));
    schemas.retain(|event_type, schema| has_key(schema) && !is_of_package(project, directory, event_type));
    Ok(schemas)
}

/// The name of an event's type. Each major version has its own, so that a new one moves no consumer unasked.
pub(crate) fn name(event_type: &EventType, known: &BTreeMap<EventType, Value>) -> String {
    let prefixed = |it: &EventType| it.domain.to_upper_camel_case() + &plain_name(it);
    let plain = |it: &EventType| {
        let is_marked = known.get(it).is_some_and(|schema| schema[PREFIXED] == true);
        if is_marked { prefixed(it) } else { plain_name(it) }
    };
    let is_free = |name: &String| {
        let mut others = known.keys().filter(|other| *other != event_type);
        !RESERVED.contains(&name.as_str()) && others.all(|other| plain(other) != *name && prefixed(other) != *name)
    };
    let unique = || format!("Event__{}", event_type.to_string().replace('.', "__"));
    [plain(event_type), prefixed(event_type)].into_iter().find(is_free).unwrap_or_else(unique)
}

/// `TripRequested`, or `TripRequestedV2`.
pub(crate) fn plain_name(EventType { name, major, .. }: &EventType) -> String {
    name.to_upper_camel_case() + &if *major == 1 { String::new() } else { format!("V{major}") }
}

/// Appends underscores until the name is free, and takes it.
pub(crate) fn unique(mut name: String, taken: &mut BTreeSet<String>) -> String {
    while !taken.insert(name.clone()) {
        name.push('_');
    }
    name
}

/// A string literal of both languages.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}
