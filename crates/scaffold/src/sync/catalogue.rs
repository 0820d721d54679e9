//! Generates `catalogue/`, `personal.json` and the AsyncAPI documents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cli_base::outcome::Failure;
use envelope::EventType;
use project::Project;
use project::catalogue::FLOWS;
use project::contracts::files::{PERSONAL, Personal};
use sagamesh_contracts::catalogue::{Action, EventEntry, Reaction, ServiceEntry};
use sagamesh_contracts::description::{ServiceDescription, SubscriberDescription};
use sagamesh_contracts::{Roles, asyncapi};
use serde_json::{Value, json};

use super::plan::Plan;
use super::schemas::{Schemas, is_published};

/// Computes the new catalogue: the entries of described services are updated from their code, and the others are kept.
pub(super) fn entries(
    plan: &Plan,
    project: &Project,
    services: &[ServiceDescription],
) -> anyhow::Result<Vec<ServiceEntry>> {
    let mut entries = BTreeMap::new();
    for path in plan.files_below(&project.contracts.join("catalogue"))? {
        if path.ends_with("flows.json") {
            continue;
        }
        let Some(entry) = plan.json::<ServiceEntry>(&path)? else { continue };
        let expected = entry_path(project, &entry.service);
        if path != expected && services.iter().any(|service| service.service == entry.service) {
            return Err(Failure::usage(format!("{}: rename it to {}", path.display(), expected.display())));
        }
        entries.insert(entry.service.clone(), entry);
    }
    for service in services {
        if entry_path(project, &service.service).ends_with(FLOWS) {
            return Err(Failure::usage(format!(
                "the catalogue reserves {FLOWS}: give the service `flows` another name"
            )));
        }
        let before = entries.remove(&service.service).unwrap_or_default();
        entries.insert(service.service.clone(), entry(plan, project, service, before)?);
    }
    Ok(entries.into_values().collect())
}

pub(super) fn entry_path(project: &Project, service: &str) -> PathBuf {
    project.contracts.join("catalogue").join(format!("{service}.json"))
}

pub(super) fn asyncapi_path(project: &Project, service: &str) -> PathBuf {
    project.contracts.join("asyncapi").join(format!("{service}.json"))
}

/// Merges a service's description into its entry. The code takes precedence, and hand-written parts that it does not cover are
/// kept.
fn entry(
    plan: &Plan,
    project: &Project,
    service: &ServiceDescription,
    before: ServiceEntry,
) -> anyhow::Result<ServiceEntry> {
    let name = &service.service;
    let reactions = service.subscribers.iter().map(|subscriber| reaction(subscriber, &before));
    let mut reactions = reactions.collect::<anyhow::Result<Vec<_>>>()?;
    keep_order(&mut reactions, &before.reactions, |reaction| reaction.subscriber.clone());
    let declares_all = project.service(name).is_ok_and(|service| service.subscribers.is_some());
    let is_request = |action: &Action| action.name != Roles::OPERATOR;
    let mut actions = service.actions.clone();
    if !declares_all && !actions.iter().any(is_request) {
        actions.extend(before.actions.iter().filter(|action| is_request(action)).cloned());
    }
    keep_order(&mut actions, &before.actions, |action| action.name.clone());
    let mut entry = ServiceEntry { service: name.clone(), events: Vec::new(), actions, reactions, needs: before.needs };

    for event in &service.events {
        let event_type = &event.entry.event_type;
        let owner = &event_type.domain;
        anyhow::ensure!(
            owner == name,
            "{name} declares that it publishes {event_type}, which only {owner} may: set `domain = \"{name}\"` on the event, \
             or remove it from `publishes![]`"
        );
        anyhow::ensure!(
            entry.events.iter().all(|other| other.event_type != *event_type),
            "two Rust types of {name} are both {event_type}: give one another `name`"
        );
        entry.events.push(event.entry.clone());
    }
    for written in &before.events {
        if is_hand_written(plan, project, service, &entry, written)? {
            entry.events.push(written.clone());
        }
    }
    keep_order(&mut entry.events, &before.events, |event| event.event_type.clone());
    Ok(entry)
}

/// Whether to keep an event that is in the file although the code does not describe it.
fn is_hand_written(
    plan: &Plan,
    project: &Project,
    service: &ServiceDescription,
    entry: &ServiceEntry,
    event: &EventEntry,
) -> anyhow::Result<bool> {
    if service.events.iter().any(|described| described.entry.event_type.same_event(&event.event_type)) {
        return Ok(false);
    }
    let name = event.event_type.qualified_name();
    let folder = project.contracts.join("schemas").join(&name);
    let has_schema = !plan.files_below(&folder)?.is_empty();
    let was_discarded = folder.is_dir() && !has_schema;
    Ok(has_schema || is_published(entry, &name) || (service.events.is_empty() && !was_discarded))
}

fn reaction(subscriber: &SubscriberDescription, before: &ServiceEntry) -> anyhow::Result<Reaction> {
    let event_type: EventType = subscriber.consumes.parse()?;
    let written = before.reactions.iter().find(|reaction| reaction.subscriber == subscriber.name);
    let (emits, at_most_per_key) = match (&subscriber.publishes, written) {
        (Some(emits), _) => (emits.clone(), subscriber.at_most_per_key),
        (None, Some(written)) => (written.emits.clone(), written.at_most_per_key),
        (None, None) => (Vec::new(), None),
    };
    Ok(Reaction {
        subscriber: subscriber.name.clone(),
        on: event_type.qualified_name(),
        majors: vec![event_type.major],
        lifts: subscriber.lifts.clone(),
        emits,
        at_most_per_key,
    })
}

/// Sorts known items in the file's order and new items last, so that reordering code changes no file.
pub(super) fn keep_order<T, K: PartialEq>(items: &mut [T], before: &[T], key: impl Fn(&T) -> K) {
    items.sort_by_key(|item| before.iter().position(|known| key(known) == key(item)).unwrap_or(usize::MAX));
}

pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    entries: &[ServiceEntry],
    schemas: &Schemas,
) -> anyhow::Result<()> {
    for entry in entries.iter().filter(|entry| services.iter().any(|service| service.service == entry.service)) {
        let path = entry_path(project, &entry.service);
        if plan.json::<ServiceEntry>(&path)?.as_ref() != Some(entry) {
            plan.set_json(path, entry)?;
        }
    }
    personal(plan, project, services, schemas)?;
    if entries.is_empty() {
        return Ok(());
    }
    let path = project.contracts.join("asyncapi.json");
    let before: Value = plan.json(&path)?.unwrap_or_default();
    let title = before["info"]["title"].as_str().unwrap_or(&project.name);
    let schemas = schemas.iter().map(|(event_type, schema)| (event_type.clone(), schema));
    for entry in entries {
        plan.set_json(asyncapi_path(project, &entry.service), &asyncapi::service_document(entry, schemas.clone()))?;
    }
    plan.set_json(path, &asyncapi::document(title, schemas, entries))
}

/// Updates `personal.json`. Names are only added, because events with a personal field stay in the stream after the code changes.
fn personal(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    schemas: &Schemas,
) -> anyhow::Result<()> {
    let path = project.contracts.join(PERSONAL);
    let listed = BTreeSet::from_iter(plan.json::<Personal>(&path)?.unwrap_or_default().fields);
    let mut fields = listed.clone();
    fields.extend(services.iter().flat_map(|service| &service.events).flat_map(|event| event.personal.clone()));
    fields.extend(services.iter().flat_map(|service| service.personal.clone()));
    let of_schemas = schemas.values().filter_map(|schema| schema["x-event"]["personal"].as_array()).flatten();
    fields.extend(of_schemas.filter_map(Value::as_str).map(str::to_owned));
    if fields == listed { Ok(()) } else { plan.set_json(path, &json!({ "fields": fields })) }
}
