//! Describes a service from its `subscribers.toml`, and generates the schemas from which its own tool makes types.

use std::collections::BTreeSet;

use anyhow::Context;
use cli_base::json::read_json;
use cli_base::outcome::Failure;
use envelope::EventType;
use heck::ToUpperCamelCase;
use project::{Project, Service};
use sagamesh_contracts::OutcomeKind;
use sagamesh_contracts::catalogue::{Action, ServiceEntry};
use sagamesh_contracts::description::{EventDescription, ServiceDescription, SubscriberDescription};
use serde_json::{Value, json};
use sidecar::subscribers::{Offered, SCHEMAS, Subscribers, schema_path};

use super::plan::Plan;
use super::schemas::{self, Schemas};

/// Marks a generated file, so that no other is removed.
const MARK: &str = "Written by `meshctl sync`.";

/// Describes the services that have a hand-written `subscribers.toml`.
pub(super) fn describe_all(project: &Project) -> anyhow::Result<Vec<ServiceDescription>> {
    let mut described = Vec::new();
    for service in &project.services {
        let Service { name, subscribers: Some(file), describe: None, .. } = service else { continue };
        let declared = Subscribers::read(file, name)?;
        let events = declared.emitters().into_keys().map(|it| event(project, it));
        let events: Vec<EventDescription> = events.collect::<anyhow::Result<_>>()?;
        if let Some(problem) = declared.offered.iter().find_map(|offered| wrong_key(offered, &events)) {
            return Err(Failure::usage(format!("{}: {problem}", file.display())));
        }
        described.push(describe(name, declared, events));
    }
    Ok(described)
}

/// The sidecar gets schemas without `x-event`, so an offer repeats its event's key.
fn wrong_key(offered: &Offered, events: &[EventDescription]) -> Option<String> {
    let event = events.iter().find(|event| event.entry.event_type == offered.event)?;
    let key = event.schema["x-event"]["key"].as_str().filter(|key| *key != offered.key)?;
    Some(format!("the schema of {} has another key than its offer: set `key = {key:?}`", offered.event))
}

pub(super) fn describe(name: &str, declared: Subscribers, events: Vec<EventDescription>) -> ServiceDescription {
    let names =
        |events: &[EventType]| Vec::from_iter(events.iter().map(EventType::qualified_name).collect::<BTreeSet<_>>());
    let mut service = ServiceDescription::default();
    service.events = events;
    service.personal = declared.personal().cloned().collect();
    service.service = name.to_owned();
    service.database = true;
    service.flows = declared.flows;
    service.roles = declared.roles;
    service.crons = declared.crons.into_iter().map(|cron| cron.name).collect();
    for subscriber in declared.subscribers {
        let mut described = SubscriberDescription::default();
        described.name = subscriber.name;
        described.consumes = subscriber.event.to_string();
        described.lifts = subscriber.older_majors;
        described.at_most_per_key = subscriber.at_most_per_key;
        described.publishes = Some(names(&subscriber.publishes));
        if let Some(step) = subscriber.step {
            described.saga = Some(step.saga);
            described.saga_key = step.key;
        }
        service.subscribers.push(described);
    }
    for (name, events) in declared.publishers {
        service.actions.push(Action { name, emits: names(&events) });
    }
    service
}

/// Describes an event from the newest revision of its schema.
fn event(project: &Project, event_type: &EventType) -> anyhow::Result<EventDescription> {
    let path = |revision| project.contracts.join("schemas").join(schemas::file(event_type, revision));
    let Some(revision) = (1..u16::MAX).take_while(|revision| path(*revision).is_file()).last() else {
        return Err(Failure::usage(format!("{event_type} has no schema: write {}", path(1).display())));
    };
    let mut schema: Value = read_json(&path(revision))?;
    sagamesh_contracts::contract::never_null(&mut schema);
    // Mistakes in `x-event` are reported before anything is written, with their lines.
    let about = &schema["x-event"];
    let outcome: Vec<OutcomeKind> = serde_json::from_value(about["outcome"].clone()).unwrap_or_default();
    let entry = json!({
        "type": event_type.to_string(), "revision": revision, "outcome": outcome, "undone_by": about["undone_by"].as_str(),
    });
    Ok(serde_json::from_value(json!({ "entry": entry, "personal": [], "schema": schema }))?)
}

/// The table `[schemas]`, to append to a `subscribers.toml` that has no [`SCHEMAS`] beside it.
pub(super) fn schemas_table<'a>(schemas: impl IntoIterator<Item = (&'a EventType, &'a Value)>) -> String {
    let line = |(event, schema)| format!("\n\"{event}\" = {}", toml::Value::from(constraints(schema).to_string()));
    format!("\n\n[schemas]{}", String::from_iter(schemas.into_iter().map(line)))
}

/// A schema without its prose, because the size of a variable is limited.
fn constraints(schema: &Value) -> Value {
    let is_prose = |keyword: &str, value: &Value| {
        keyword == "x-event" || (value.is_string() && ["$id", "$schema", "title", "description"].contains(&keyword))
    };
    let Some(keywords) = schema.as_object() else { return schema.clone() };
    let inner = |(keyword, value): (&String, &Value)| match keyword.as_str() {
        "const" => (keyword.clone(), value.clone()),
        _ => (keyword.clone(), constraints(value)),
    };
    Value::Object(keywords.iter().filter(|(keyword, value)| !is_prose(keyword, value)).map(inner).collect())
}

pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    entries: &[ServiceEntry],
    schemas: &Schemas,
) -> anyhow::Result<()> {
    for entry in entries {
        let Ok(Service { subscribers: Some(file), describe: None, .. }) = project.service(&entry.service) else {
            continue;
        };
        let folder = file.with_file_name(SCHEMAS);
        let mut unused = plan.files_below(&folder)?;
        let consumed = entry.reactions.iter().flat_map(sagamesh_contracts::catalogue::Reaction::types);
        for name in consumed.chain(entry.events.iter().map(|event| event.event_type.to_string())) {
            let event_type: EventType = name.parse()?;
            // Of another project's event, this one knows at most the fields that it needs.
            let need = entry.needs.get(&name).map(|need| plan.json(&project.contracts.join(need))).transpose()?;
            let mut schema =
                schemas.get(&event_type).cloned().or(need.flatten()).unwrap_or_else(|| json!({ "type": "object" }));
            let keywords = schema.as_object_mut().with_context(|| format!("the schema of {name} is no JSON object"))?;
            // Validators of web frameworks refuse keywords and dialects that they do not know.
            keywords.retain(|keyword, _| !["$id", "$schema"].contains(&keyword.as_str()) && !keyword.starts_with("x-"));
            schema["title"] = json!(event_type.name.to_upper_camel_case());
            schema["$comment"] = json!(MARK);
            let path = schema_path(file, &event_type);
            unused.remove(&path);
            plan.set_json(path, &schema)?;
        }
        for path in unused {
            if plan.json::<Value>(&path)?.is_some_and(|schema| schema["$comment"] == MARK) {
                plan.remove(path);
            }
        }
    }
    Ok(())
}
