//! Generates `needs/`: the fields that each service relies on in the events that it consumes.

use std::collections::BTreeMap;

use envelope::EventType;
use project::Project;
use project::contracts::files::ContractFiles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::{Map, Value, json};

use super::plan::Plan;
use super::schemas::Schemas;
use crate::versions;

/// Marks a generated file. The code reveals a body's type but not which fields a handler uses, so a user may remove this marker
/// and narrow the file by hand.
const MARK: &str = "Written by `meshctl sync`. To edit this file, remove this comment.";

/// Plans the files, and references them in the services' catalogue entries.
pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    schemas: &Schemas,
    entries: &mut [ServiceEntry],
) -> anyhow::Result<()> {
    let pulled = versions::of(&ContractFiles::pulled(project)?)?;
    let pulled = pulled.into_iter().map(|(event_type, version)| (event_type, version.schema));
    let schemas: Schemas = pulled.chain(schemas.clone()).collect();
    for entry in entries {
        let Some(service) = services.iter().find(|service| service.service == entry.service) else { continue };
        let mut before = std::mem::take(&mut entry.needs);
        for (event_type, need) in needs(service, &schemas)? {
            let default = || format!("needs/{}/{event_type}.schema.json", service.service);
            let name = before.remove(&event_type).unwrap_or_else(default);
            let path = project.contracts.join(&name);
            let written: Option<Value> = plan.json(&path)?;
            if let Some(mut need) = need.filter(|_| written.as_ref().is_none_or(is_generated)) {
                need["$comment"] = json!(MARK);
                need["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
                need["title"] = json!(format!("What {} reads of {event_type}", service.service));
                need["x-headers"] = json!(["ce-id", "ce-type"]);
                plan.set_json(path, &need)?;
            } else if written.is_none() {
                continue;
            }
            entry.needs.insert(event_type, name);
        }
        for path in before.values().map(|name| project.contracts.join(name)) {
            if plan.json(&path)?.as_ref().is_some_and(is_generated) {
                plan.remove(path);
            }
        }
    }
    Ok(())
}

pub(super) fn is_generated(need: &Value) -> bool {
    need["$comment"] == MARK
}

/// For each consumed event type, the union of the fields that the service's subscribers read; `None` if no schema is known.
fn needs(service: &ServiceDescription, schemas: &Schemas) -> anyhow::Result<BTreeMap<String, Option<Value>>> {
    let mut needs: BTreeMap<String, Option<Value>> = BTreeMap::new();
    for subscriber in &service.subscribers {
        let event_type: EventType = subscriber.consumes.parse()?;
        let need = needs.entry(subscriber.consumes.clone()).or_default();
        if let Some(schema) = subscriber.reads.as_ref().or_else(|| schemas.get(&event_type)) {
            add_shape(need.get_or_insert_with(|| Map::new().into()), schema);
        }
    }
    Ok(needs)
}

/// Adds the fields and types of `schema` to `need`, without the ranges and patterns that bind only the publisher.
fn add_shape(need: &mut Value, schema: &Value) {
    let is_set_of_codes = schema["anyOf"].as_array().is_some_and(|all| all.iter().all(|it| it["type"] == "string"));
    if let Some(kind) = schema.get("type").cloned().or_else(|| is_set_of_codes.then(|| json!("string"))) {
        need["type"] = kind;
    }
    for name in schema["required"].as_array().into_iter().flatten() {
        let mut required = need["required"].as_array().cloned().unwrap_or_default();
        if !required.contains(name) {
            required.push(name.clone());
        }
        need["required"] = required.into();
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        add_shape(&mut need["properties"][name], field);
    }
    // With `prefixItems`, `items` applies to the later items only.
    if let Some(items) = schema.get("items").filter(|_| schema["prefixItems"].is_null()) {
        add_shape(&mut need["items"], items);
    }
    if need.is_null() {
        *need = Map::new().into();
    }
}
