//! `contracts docs`: a Markdown reference of every event.

use std::fmt::{self, Write};

use flows::display_name;
use project::catalogue::Catalogue;
use project::contracts::folder::{ContractFolder, SchemaFile};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Serialize;
use serde_json::Value;

use super::compatible::codes_of;
use crate::graph::Graph;
use crate::graph::model::EventNode;

/// The Markdown reference, as structured data.
#[derive(Debug, Serialize)]
pub(super) struct Page {
    #[serde(rename = "facts")]
    events: Vec<EventDoc>,
}

/// The documentation of one event.
#[derive(Debug, Serialize)]
struct EventDoc {
    #[serde(rename = "type")]
    event_type: String,
    name: String,
    service: String,
    about: String,
    outcome: Vec<sagamesh_contracts::OutcomeKind>,
    marks: Vec<&'static str>,
    undone_by: Option<String>,
    key: String,
    said_by: Vec<String>,
    heard_by: Vec<String>,
    revision: u16,
    members: Vec<FieldDoc>,
}

/// One field of an event's body.
#[derive(Debug, PartialEq, Serialize)]
pub struct FieldDoc {
    /// Its path, such as `items[].sku`.
    pub path: String,
    /// Its type in a few words.
    pub form: String,
    /// Whether it is always present.
    pub required: bool,
    /// Its description.
    pub about: String,
    /// The services that read the field, according to their `needs`.
    pub read_by: Vec<String>,
}

/// Builds the reference for the events in the folders.
pub(super) fn page(folders: &[ContractFolder], roles: &Roles) -> Page {
    let services: Vec<ServiceEntry> = folders.iter().flat_map(|folder| folder.catalogue.services.clone()).collect();
    let graph = Graph::new(&Catalogue { services, flows: Vec::new() });
    let of = |folder: &ContractFolder| -> Vec<EventDoc> {
        let newest = folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major));
        newest.map(|file| describe(file, &graph, roles, folders)).collect()
    };
    Page { events: folders.iter().flat_map(of).collect() }
}

/// Builds the reference as an AsyncAPI document. Omits major versions that the catalogue no longer lists.
pub(super) fn asyncapi(title: &str, folders: &[ContractFolder]) -> Value {
    let services: Vec<ServiceEntry> = folders.iter().flat_map(|folder| folder.catalogue.services.clone()).collect();
    let mut schemas = Vec::new();
    for folder in folders {
        let declared: Vec<_> = folder.catalogue.services.iter().flat_map(|entry| &entry.events).collect();
        for file in folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major)) {
            let event_type = file.type_name().parse().ok();
            let is_published =
                |event_type: &_| declared.is_empty() || declared.iter().any(|it| it.event_type == *event_type);
            schemas.extend(event_type.filter(is_published).map(|event_type| (event_type, &file.schema)));
        }
    }
    sagamesh_contracts::asyncapi::document(title, schemas, &services)
}

fn describe(file: &SchemaFile, graph: &Graph, roles: &Roles, folders: &[ContractFolder]) -> EventDoc {
    let node: Option<&EventNode> = graph.event(&file.event);
    let name = |publisher: &crate::graph::model::Publisher| format!("{}/{}", publisher.service, publisher.name);
    let event_type = file.type_name();
    let members = fields(file, folders);
    let marks = roles.marks().into_iter().filter(|(_, events)| events.contains(&file.event));
    EventDoc {
        name: display_name(&file.event),
        service: file.event.split('.').next().unwrap_or_default().to_owned(),
        about: text(&file.schema, "description"),
        outcome: node.map(|node| node.outcome.clone()).unwrap_or_default(),
        marks: marks.map(|(mark, _)| mark).collect(),
        undone_by: node.and_then(|node| node.undone_by.clone()),
        key: text(&file.schema["x-event"], "key"),
        said_by: graph.publishers_of(&file.event).map(name).collect(),
        heard_by: readers(&event_type, folders),
        revision: file.revision,
        event_type,
        members,
    }
}

/// The fields of a schema, including nested ones, with their readers among the services of `folders`.
pub fn fields(file: &SchemaFile, folders: &[ContractFolder]) -> Vec<FieldDoc> {
    let event_type = file.type_name();
    let mut members = Vec::new();
    let needs = folders.iter().flat_map(|folder| &folder.needs).filter(|(_, of, _)| *of == event_type);
    let needs: Vec<(&str, &Value)> = needs.map(|(service, _, need)| (service.as_str(), need)).collect();
    collect("", &file.schema, &needs, &mut members);
    members
}

/// The subscribers that read this version of an event, or upcast it.
fn readers(event_type: &str, folders: &[ContractFolder]) -> Vec<String> {
    let mut names = Vec::new();
    for entry in folders.iter().flat_map(|folder| &folder.catalogue.services) {
        for reaction in entry.reactions.iter().filter(|reaction| reaction.types().any(|it| it == event_type)) {
            let is_upcast = reaction.lifts.iter().any(|major| event_type.ends_with(&format!(".v{major}")));
            let how = if is_upcast { " (by upcast)" } else { "" };
            names.push(format!("{}/{}{how}", entry.service, reaction.subscriber));
        }
    }
    names
}

fn collect(prefix: &str, schema: &Value, needs: &[(&str, &Value)], members: &mut Vec<FieldDoc>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        let readers: Vec<(&str, &Value)> =
            needs.iter().filter_map(|(service, need)| Some((*service, need["properties"].get(name)?))).collect();
        members.push(FieldDoc {
            form: form(field),
            required: schema["required"].as_array().is_some_and(|names| names.iter().any(|one| one == name)),
            about: text(field, "description"),
            read_by: readers.iter().map(|(service, _)| (*service).to_owned()).collect(),
            path: path.clone(),
        });
        collect(&path, field, &readers, members);
        if let Some(items) = field.get("items") {
            let of_items: Vec<(&str, &Value)> =
                readers.iter().filter_map(|(service, need)| Some((*service, need.get("items")?))).collect();
            collect(&format!("{path}[]"), items, &of_items, members);
        }
    }
}

/// Summarises a value's type in a few words.
fn form(schema: &Value) -> String {
    if let Some(branches) = schema["anyOf"].as_array() {
        let codes: Vec<&str> = branches.iter().flat_map(codes_of).filter_map(Value::as_str).collect();
        return format!("code: {}, or another", codes.join(", "));
    }
    let form = text(schema, "type");
    match (schema["format"].as_str(), schema["pattern"].as_str()) {
        (Some("uuid"), _) => "UUID".to_owned(),
        (_, Some(pattern)) => format!("{form} like {pattern}"),
        _ => form,
    }
}

fn text(value: &Value, name: &str) -> String {
    value[name].as_str().unwrap_or_default().to_owned()
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# Events\n")?;
        self.events.iter().try_for_each(|event| write!(f, "{event}"))
    }
}

impl fmt::Display for EventDoc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<&str> = self.outcome.iter().map(|part| crate::graph::word(*part)).collect();
        parts.extend(&self.marks);
        writeln!(f, "## {}\n\n{}\n", self.name, self.about)?;
        writeln!(f, "- On the wire: `{}`, revision {}, ordered by `{}`", self.event_type, self.revision, self.key)?;
        if !parts.is_empty() {
            writeln!(f, "- Part: {}", parts.join(", "))?;
        }
        self.undone_by.iter().try_for_each(|undo| writeln!(f, "- Undone by: {}", display_name(undo)))?;
        writeln!(f, "- Published by: {}", or_nobody(&self.said_by))?;
        writeln!(f, "- Consumed by: {}\n", or_nobody(&self.heard_by))?;
        writeln!(f, "| field | form | | meaning | read by |\n|---|---|---|---|---|")?;
        for field in &self.members {
            let optional = if field.required { "" } else { "optional" };
            // An unescaped `|` would end the table cell.
            let cell = |text: &str| text.replace('|', "\\|");
            let mut row = format!("| `{}` | {} | {optional} ", field.path, cell(&field.form));
            write!(row, "| {} | {} |", cell(&field.about), field.read_by.join(", "))?;
            writeln!(f, "{row}")?;
        }
        writeln!(f)
    }
}

fn or_nobody(names: &[String]) -> String {
    if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
}
