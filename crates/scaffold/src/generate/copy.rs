//! Keeps a service's copy of another project's schema. It is the service's need, and `sync` generates a type from it.

use envelope::EventType;
use project::{Project, Service};
use serde_json::{Value, json};

use super::changes::Changes;
use crate::sync::types;

/// The keywords that a revision may change, besides the fields.
const REVISED: [&str; 5] = ["$id", "description", "anyOf", "oneOf", "prefixItems"];

/// The event of a copy; `None` for any other need.
pub(super) fn event_type(need: &Value) -> Option<EventType> {
    need["x-event"]["type"].as_str()?.parse().ok()
}

/// Copies a schema unless the service's package has its type, and returns the name of that type.
pub(super) fn add(
    changes: &mut Changes,
    project: &Project,
    service: &Service,
    of: &EventType,
    schema: &Value,
) -> anyhow::Result<String> {
    let folder = project.contracts.join("needs").join(&service.name);
    let mut known = types::known(project, &service.directory)?;
    for bytes in changes.created_below(&folder) {
        let pending: Value = serde_json::from_slice(bytes)?;
        known.extend(event_type(&pending).map(|event_type| (event_type, pending)));
    }
    if !known.contains_key(of) {
        let mut copy = schema.clone();
        copy["x-event"]["type"] = json!(of.to_string());
        if known.keys().any(|other| types::plain_name(other) == types::plain_name(of)) {
            copy[types::PREFIXED] = json!(true);
        }
        changes.create(folder.join(format!("{of}.schema.json")), format!("{copy:#}\n"));
        known.insert(of.clone(), copy);
    }
    Ok(types::name(of, &known))
}

/// Adds to `ours` what the publisher has added between `base` and `theirs`. What the team has edited or deleted stays so.
pub(super) fn merge(ours: &mut Value, base: &Value, theirs: &Value) {
    let Some(ours) = ours.as_object_mut() else { return };
    for keyword in REVISED {
        if let Some(revised) = theirs.get(keyword).filter(|_| ours.get(keyword) == base.get(keyword)) {
            ours.insert(keyword.to_owned(), revised.clone());
        }
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner) = ours.get_mut(keyword) {
            merge(inner, &base[keyword], &theirs[keyword]);
        }
    }
    let Some(fields) = ours.get_mut("properties").and_then(Value::as_object_mut) else { return };
    for (name, field) in theirs["properties"].as_object().into_iter().flatten() {
        if let Some(kept) = fields.get_mut(name) {
            merge(kept, base["properties"].get(name).unwrap_or(field), field);
        } else if base["properties"].get(name).is_none() {
            fields.insert(name.clone(), field.clone());
        }
    }
}
