//! Checks the description that a library writes, and turns it into a `subscribers.toml` and contracts. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::path::PathBuf;

use ::sidecar::subscribers::{PROTOCOL, Subscribers};
use cli_base::names::{advice, unknown_key};
use cli_base::outcome::Failure;
use envelope::EventType;
use heck::ToUpperCamelCase;
use project::{FILE, Service};
use sagamesh_contracts::OutcomeKind;
use sagamesh_contracts::description::{EventDescription, ServiceDescription};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::problems::{self, Earlier, Problem};
use super::{schema, spelling};
use crate::contracts::check::references::fields;
use crate::contracts::compatible;
use crate::sync::plan::GENERATED;
use crate::sync::schemas::Samples;
use crate::sync::{sample, sidecar};

/// The contracts and the file that follow from one description.
#[derive(Debug)]
pub(in crate::sync) struct Described {
    pub(in crate::sync) service: ServiceDescription,
    /// Its `subscribers.toml`, and the text for it.
    pub(in crate::sync) file: PathBuf,
    pub(in crate::sync) text: String,
    pub(in crate::sync) samples: Samples,
    pub(in crate::sync) warnings: Vec<String>,
    /// The version that its library reports.
    pub(in crate::sync) library: Option<String>,
}

/// The results of trying the types on made-up values.
struct Tried {
    samples: Samples,
    problems: Vec<Problem>,
}

type Table = Map<String, Value>;
/// The schema that each subscriber and step reads, by its name.
type Reads = BTreeMap<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Event {
    #[serde(rename = "type")]
    event_type: String,
    revision: Option<NonZeroU16>,
    key: String,
    #[serde(default)]
    outcome: Vec<OutcomeKind>,
    undone_by: Option<String>,
    #[serde(default)]
    personal: Vec<String>,
    schema: Table,
    /// The same type as an earlier release of the library has described it.
    former_schema: Option<Table>,
    sample: Option<Value>,
    #[serde(default)]
    problems: Vec<Problem>,
}

pub(super) fn parse(service: &Service, bytes: &[u8], earlier: &Earlier<'_>) -> anyhow::Result<Described> {
    let name = &service.name;
    described(service, bytes, earlier).map_err(|problem| Failure::usage(format!("the code of {name}: {problem}")))
}

fn described(service: &Service, bytes: &[u8], earlier: &Earlier<'_>) -> Result<Described, String> {
    let name = &service.name;
    let mut description: Table = serde_json::from_slice(&envelope::text::plain(bytes))
        .map_err(|error| format!("its description is no JSON object: {error}"))?;
    if description.get("protocol") != Some(&json!(PROTOCOL)) {
        return Err(format!("this meshctl speaks protocol {PROTOCOL}: use a meshctl and a library of one release"));
    }
    let other = description.remove("service").unwrap_or_default();
    if other != *name {
        return Err(format!("it describes the service {other}: use the name that {FILE} has"));
    }
    let library = description.remove("library").and_then(|version| version.as_str().map(str::to_owned));
    let mut tried = Tried { samples: Samples::new(), problems: list(&mut description, "problems")? };
    let events = events(name, list(&mut description, "events")?, earlier, &mut tried)?;
    let schema_of = |name: &str| events.iter().find(|it| it.entry.event_type.to_string() == name).map(|it| &it.schema);
    let warnings = problems::judge(&tried.problems, |problem| earlier.has(problem, schema_of(&problem.of)))?;
    let personal: Vec<String> = list(&mut description, "personal")?;
    let states = list(&mut description, "states")?;
    let (tables, reads) = tables(description)?;
    let schemas = sidecar::schemas_table(events.iter().map(|event| (&event.entry.event_type, &event.schema)));
    let text = format!("# {GENERATED} from the code of {name}. Do not edit it.\n{}{schemas}\n", tables.trim_end());
    let declared = Subscribers::parse(text.as_bytes(), "", name).map_err(|error| located(&text, &error.to_string()))?;
    let has_schema = |event_type: &EventType| events.iter().any(|event| event.entry.event_type == *event_type);
    if let Some((event_type, emitters)) = declared.emitters().iter().find(|(event_type, _)| !has_schema(event_type)) {
        return Err(format!("{} publishes {event_type}, which is not among its events", emitters.join(", ")));
    }
    let mut described = sidecar::describe(name, declared, events);
    for subscriber in &mut described.subscribers {
        subscriber.reads = reads.get(&subscriber.name).map(schema::normalised);
    }
    described.personal.extend(personal);
    described.states = states;
    let file = service.subscribers.clone().unwrap_or_default();
    Ok(Described { service: described, file, text, samples: tried.samples, warnings, library })
}

/// Takes a list out of its parent.
fn list<T: DeserializeOwned>(parent: &mut Table, key: &str) -> Result<Vec<T>, String> {
    parent
        .remove(key)
        .map_or(Ok(Vec::new()), serde_json::from_value)
        .map_err(|error| format!("`{key}` is no valid list: {error}"))
}

fn events(
    service: &str,
    listed: Vec<Table>,
    earlier: &Earlier<'_>,
    tried: &mut Tried,
) -> Result<Vec<EventDescription>, String> {
    let mut events: Vec<EventDescription> = Vec::new();
    for table in listed {
        let name = table.get("type").and_then(Value::as_str).unwrap_or("without a type").to_owned();
        let new = event(service, table, earlier, tried).map_err(|problem| format!("the event {name}: {problem}"))?;
        if events.iter().any(|old| old.entry.event_type == new.entry.event_type) {
            return Err(format!("two events are {name}: rename one"));
        }
        events.push(new);
    }
    events.sort_by(|a, b| a.entry.event_type.cmp(&b.entry.event_type));
    for event in &events {
        // A personal field may be in one major version only.
        let versions = events.iter().filter(|other| other.entry.event_type.same_event(&event.entry.event_type));
        let known: BTreeSet<&str> = versions.flat_map(|other| fields(&other.schema)).collect();
        if let Some(field) = event.personal.iter().find(|field| !known.contains(field.as_str())) {
            let name = &event.entry.event_type;
            let advice = advice(field, known);
            return Err(format!("the event {name}: `{field}` is personal, and is no field: {advice}"));
        }
    }
    Ok(events)
}

fn event(service: &str, table: Table, earlier: &Earlier<'_>, tried: &mut Tried) -> Result<EventDescription, String> {
    let explained = |error: serde_json::Error| unknown_key(&error.to_string()).unwrap_or_else(|| error.to_string());
    let Event {
        event_type,
        revision,
        key,
        mut outcome,
        undone_by,
        mut personal,
        schema,
        former_schema,
        sample,
        mut problems,
    } = serde_json::from_value(table.into()).map_err(explained)?;
    let event_type = event_type.parse::<EventType>().map_err(|error| error.to_string())?;
    if event_type.domain != service {
        return Err(format!("only {} may publish it", event_type.domain));
    }
    let mut schema = in_released_form(schema, former_schema, earlier.released(&event_type.to_string()));
    if schema["type"] != "object" {
        return Err("its body is no object with named fields".to_owned());
    }
    if let Err(error) = jsonschema::options().build(&schema) {
        return Err(format!("the sidecar cannot check its schema: {error}"));
    }
    let required = || schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if required().all(|field| field != key) {
        return Err(format!("the key `{key}` is not a required field: {}", advice(&key, required())));
    }
    if outcome.is_empty() {
        outcome.push(OutcomeKind::Note);
    }
    let name = event_type.to_string();
    let revision = revision.map_or(1, NonZeroU16::get);
    schema["$id"] = json!(format!("urn:mesh:schema:{}:{}:{revision}", event_type.qualified_name(), event_type.major));
    schema["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    schema["title"] = json!(event_type.name.to_upper_camel_case());
    schema["x-event"] = json!({ "type": name, "publisher": service, "key": key, "outcome": outcome });
    if let Some(undone_by) = &undone_by {
        schema["x-event"]["undone_by"] = json!(undone_by);
    }
    if personal.contains(&key) {
        // Tools mask by name, so listing it would mask the key of every event.
        personal.retain(|field| *field != key);
        let detail = "is the key, which every tool shows, so no field of that name can be personal: rename that field, \
                      or mark the others one by one";
        problems.push(Problem { field: key, detail: detail.to_owned(), ..Problem::default() });
    }
    tried.add(&event_type, &schema, sample, problems);
    let entry = json!({ "type": name, "revision": revision, "outcome": outcome, "undone_by": undone_by });
    serde_json::from_value(json!({ "entry": entry, "personal": personal, "schema": schema })).map_err(explained)
}

/// The contract's schema. A major version keeps the form in which it was released, since it may not change.
fn in_released_form(current: Table, former: Option<Table>, released: Option<&Value>) -> Value {
    let mut current = schema::normalised(&current.into());
    let Some(released) = released else { return current };
    spelling::keep_released(&mut current, released);
    let Some(former) = former else { return current };
    let former = schema::normalised(&former.into());
    let changes = |schema: &Value| compatible::problems(released, schema).len();
    if changes(&former) < changes(&current) { former } else { current }
}

impl Tried {
    fn add(&mut self, event_type: &EventType, schema: &Value, body: Option<Value>, mut problems: Vec<Problem>) {
        match body.map(|body| (sample::problem(schema, &body), body)) {
            Some((None, body)) => self.samples.extend([(event_type.clone(), body)]),
            Some((Some(refusal), _)) if problems.iter().all(|problem| problem.advice) => {
                let remedy = "declare the field as what it writes";
                let detail = format!("writes a body that its contract refuses ({refusal}): {remedy}");
                problems.push(Problem { detail, ..Problem::default() });
            }
            _ => {}
        }
        self.problems.extend(problems.into_iter().map(|problem| Problem { of: event_type.to_string(), ..problem }));
    }
}

/// The rest of a description as TOML, in which each list of named things is a table. The sidecar's parser checks the keys.
fn tables(mut description: Table) -> Result<(String, Reads), String> {
    let mut reads = Reads::new();
    let mut consumer = |name: &str, table: &mut Table| {
        reads.extend(table.remove("reads").map(|schema| (name.to_owned(), schema)));
    };
    by_name(&mut description, "subscribers", |name, table| {
        consumer(name, table);
        table.insert("url".to_owned(), json!(format!("/mesh/subscribers/{name}")));
        Ok(())
    })?;
    by_name(&mut description, "sagas", |_, saga| {
        by_name(saga, "steps", |name, table| {
            consumer(name, table);
            Ok(())
        })
    })?;
    for kind in ["operations", "crons"] {
        by_name(&mut description, kind, |_, _| Ok(()))?;
    }
    description.retain(|_, value| *value != json!({}) && *value != json!([]));
    let text =
        toml::to_string(&description).map_err(|error| format!("its description has no form in TOML: {error}"))?;
    Ok((text, reads))
}

/// Replaces the list `kind` of `parent` by a table of its items, each under its `name`.
fn by_name(
    parent: &mut Table,
    kind: &str,
    mut adapt: impl FnMut(&str, &mut Table) -> Result<(), String>,
) -> Result<(), String> {
    let mut named = Table::new();
    for mut item in list::<Table>(parent, kind)? {
        let Some(Value::String(name)) = item.remove("name") else {
            return Err(format!("one of its {kind} has no name"));
        };
        item.retain(|_, value| !value.is_null());
        adapt(&name, &mut item)?;
        if named.insert(name.clone(), item.into()).is_some() {
            return Err(format!("two {kind} are named `{name}`: rename one"));
        }
    }
    parent.insert(kind.to_owned(), named.into());
    Ok(())
}

/// Rewrites `:LINE: PROBLEM` about a text that the user never sees, to name the table of that line.
fn located(text: &str, error: &str) -> String {
    let Some((line, problem)) = error.trim_start_matches(':').split_once(": ") else { return error.to_owned() };
    let headers = text.lines().take(line.parse().unwrap_or_default()).filter(|line| line.starts_with('['));
    match headers.last() {
        Some(header) => format!("{}: {problem}", header.trim_matches(['[', ']'])),
        None => problem.to_owned(),
    }
}
