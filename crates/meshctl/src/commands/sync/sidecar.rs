//! Describes a service from its `subscribers.toml`, and generates the schemas from which its own tool makes types.

use std::collections::BTreeSet;

use anyhow::Context;
use contracts::OutcomeKind;
use contracts::catalogue::{Action, ServiceEntry};
use contracts::description::{EventDescription, ServiceDescription, SubscriberDescription};
use envelope::EventType;
use heck::ToUpperCamelCase;
use serde_json::{Value, json};

use super::plan::Plan;
use super::schemas::{self, Schemas};
use crate::base::json::read_json;
use crate::base::outcome::Failure;
use crate::project::subscribers::{SCHEMAS, Subscribers, schema_path};
use crate::project::{Project, Service};

/// Marks a generated file, so that no other is removed.
const MARK: &str = "Written by `meshctl sync`.";

/// Describes the services that have a `subscribers.toml`.
pub(super) fn describe_all(project: &Project) -> anyhow::Result<Vec<ServiceDescription>> {
    let described = |Service { name, subscribers, .. }: &Service| {
        Some(Subscribers::read(subscribers.as_ref()?, name).and_then(|declared| describe(project, name, declared)))
    };
    project.services.iter().filter_map(described).collect()
}

fn describe(project: &Project, name: &str, declared: Subscribers) -> anyhow::Result<ServiceDescription> {
    let names =
        |events: &[EventType]| Vec::from_iter(events.iter().map(EventType::qualified_name).collect::<BTreeSet<_>>());
    let (mut service, mut published) = (ServiceDescription::default(), BTreeSet::new());
    (service.service, service.database, service.flows) = (name.to_owned(), true, declared.flows);
    for subscriber in declared.subscribers {
        let mut described = SubscriberDescription::default();
        (described.name, described.hears) = (subscriber.name, subscriber.event.to_string());
        (described.lifts, described.at_most_per_key) = (subscriber.older_majors, subscriber.at_most_per_key);
        described.publishes = Some(names(&subscriber.publishes));
        service.subscribers.push(described);
        published.extend(subscriber.publishes);
    }
    for (name, events) in declared.publishers {
        service.actions.push(Action { name, emits: names(&events) });
        published.extend(events);
    }
    service.events = published.iter().map(|event_type| event(project, event_type)).collect::<anyhow::Result<_>>()?;
    Ok(service)
}

/// Describes an event from the newest revision of its schema.
fn event(project: &Project, event_type: &EventType) -> anyhow::Result<EventDescription> {
    let path = |revision| project.contracts.join("schemas").join(schemas::file(event_type, revision));
    let Some(revision) = (1..u16::MAX).take_while(|revision| path(*revision).is_file()).last() else {
        return Err(Failure::usage(format!("{event_type} has no schema: write {}", path(1).display())));
    };
    let mut schema: Value = read_json(&path(revision))?;
    contracts::contract::never_null(&mut schema);
    // Mistakes in `x-event` are reported before anything is written, with their lines.
    let about = &schema["x-event"];
    let outcome: Vec<OutcomeKind> = serde_json::from_value(about["outcome"].clone()).unwrap_or_default();
    let entry = json!({
        "type": event_type.to_string(), "revision": revision, "outcome": outcome, "undone_by": about["undone_by"].as_str(),
    });
    Ok(serde_json::from_value(json!({ "entry": entry, "personal": [], "schema": schema }))?)
}

/// The name of an event's file in [`SCHEMAS`] without its extension, which is a valid module name in any language.
pub(crate) fn module(event_type: &EventType) -> String {
    event_type.to_string().replace('.', "_")
}

pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    entries: &[ServiceEntry],
    schemas: &Schemas,
) -> anyhow::Result<()> {
    for entry in entries {
        let Ok(Service { subscribers: Some(file), .. }) = project.service(&entry.service) else { continue };
        let folder = file.with_file_name(SCHEMAS);
        let mut unused = plan.files_below(&folder)?;
        let consumed = entry.reactions.iter().flat_map(contracts::catalogue::Reaction::types);
        for name in consumed.chain(entry.facts.iter().map(|event| event.event_type.to_string())) {
            let event_type: EventType = name.parse()?;
            // Of another project's event, this one knows at most the fields that it needs.
            let need = entry.needs.get(&name).map(|need| plan.json(&project.contracts.join(need))).transpose()?;
            let mut schema =
                schemas.get(&event_type).cloned().or(need.flatten()).unwrap_or_else(|| json!({ "type": "object" }));
            let keywords = schema.as_object_mut().with_context(|| format!("the schema of {name} is no JSON object"))?;
            // Validators of web frameworks refuse keywords and dialects that they do not know.
            keywords.retain(|keyword, _| !["$id", "$schema"].contains(&keyword.as_str()) && !keyword.starts_with("x-"));
            (schema["title"], schema["$comment"]) = (json!(event_type.name.to_upper_camel_case()), json!(MARK));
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
