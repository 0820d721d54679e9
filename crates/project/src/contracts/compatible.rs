//! Checks that two schemas are backward and forward compatible. Does no I/O.
//!
//! Within a major version only two changes are allowed: a new optional field, and a new code in an open set. Every
//! other constraint must stay as it is, neither tighter nor looser.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// Keywords that do not constrain the body, or are compared by their own rules.
const SKIPPED_KEYWORDS: [&str; 10] =
    ["$id", "$schema", "$comment", "title", "description", "examples", "properties", "required", "items", "anyOf"];

/// The fields of `x-event` that are part of the contract.
const EVENT: [&str; 3] = ["type", "publisher", "key"];

/// The incompatible changes from an earlier to a later revision, each with its path.
pub fn problems(earlier: &Value, later: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for name in EVENT {
        let of = |schema: &Value| schema["x-event"][name].clone();
        if of(earlier) != of(later) {
            found.push(format!("x-event.{name} was {} and is {}", of(earlier), of(later)));
        }
    }
    compare("body", earlier, later, &mut found);
    found
}

fn compare(path: &str, earlier: &Value, later: &Value, found: &mut Vec<String>) {
    let empty = Map::new();
    let (old, new) = (earlier.as_object().unwrap_or(&empty), later.as_object().unwrap_or(&empty));
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for name in names.into_iter().filter(|name| !SKIPPED_KEYWORDS.contains(&name.as_str()) && *name != "x-event") {
        let of = |schema: &Map<String, Value>| schema.get(name).map_or("absent".to_owned(), Value::to_string);
        if of(old) != of(new) {
            found.push(format!("{path}: {name} was {} and is {}", of(old), of(new)));
        }
    }
    compare_fields(path, old, new, found);
    match (old.get("items"), new.get("items")) {
        (Some(old), Some(new)) => compare(&format!("{path}[]"), old, new, found),
        (None, None) => {}
        _ => found.push(format!("{path}: items was added or removed")),
    }
    codes(path, old.get("anyOf"), new.get("anyOf"), found);
}

fn compare_fields(path: &str, old: &Map<String, Value>, new: &Map<String, Value>, found: &mut Vec<String>) {
    let properties = |schema: &Map<String, Value>| -> Map<String, Value> {
        schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
    };
    let required = |schema: &Map<String, Value>, name: &str| {
        schema.get("required").and_then(Value::as_array).is_some_and(|names| names.iter().any(|one| one == name))
    };
    let (before, after) = (properties(old), properties(new));
    for (name, field) in &before {
        let Some(now) = after.get(name) else {
            found.push(format!("{path}.{name} was removed"));
            continue;
        };
        match (required(old, name), required(new, name)) {
            (true, false) => found.push(format!("{path}.{name} was required and is optional")),
            (false, true) => found.push(format!("{path}.{name} was optional and is required")),
            _ => {}
        }
        compare(&format!("{path}.{name}"), field, now, found);
    }
    // This includes a field that is required but not declared in `properties`.
    let asked = new.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    for name in asked.filter(|name| !before.contains_key(*name) && !required(old, name)) {
        found.push(format!("{path}.{name} was added and is required"));
    }
}

/// Compares `anyOf` branches: an open set of codes may grow, and nothing else may change.
fn codes(path: &str, old: Option<&Value>, new: Option<&Value>, found: &mut Vec<String>) {
    let (old, new) = match (old, new) {
        (Some(old), Some(new)) => (old, new),
        (None, None) => return,
        _ => return found.push(format!("{path}: anyOf was added or removed")),
    };
    match (open_set(old), open_set(new)) {
        (Some(before), Some(after)) => {
            for gone in before.difference(&after) {
                found.push(format!("{path}: the code {gone:?} was removed"));
            }
        }
        _ if without_annotations(old) != without_annotations(new) => {
            found.push(format!("{path}: anyOf changed and is not an open set"));
        }
        _ => {}
    }
}

/// The codes of an open set, which is one whose last branch accepts any string.
fn open_set(branches: &Value) -> Option<BTreeSet<&str>> {
    let (open, named) = branches.as_array()?.split_last()?;
    takes_any_text(open).then(|| named.iter().flat_map(codes_of).map(Value::as_str).collect())?
}

/// Whether a branch accepts any string: it has the type `string` and no other constraint.
pub fn takes_any_text(branch: &Value) -> bool {
    let is_open = |keyword: &String| matches!(keyword.as_str(), "type" | "title" | "description");
    branch["type"] == "string" && branch.as_object().is_some_and(|keywords| keywords.keys().all(is_open))
}

/// The codes in a branch: one as `const`, or several as `enum`.
pub fn codes_of(branch: &Value) -> Vec<&Value> {
    branch["enum"].as_array().map_or_else(|| vec![&branch["const"]], |codes| codes.iter().collect())
}

fn without_annotations(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let kept = members.iter().filter(|(name, _)| !matches!(name.as_str(), "description" | "title"));
            Value::Object(kept.map(|(name, field)| (name.clone(), without_annotations(field))).collect())
        }
        Value::Array(items) => items.iter().map(without_annotations).collect(),
        other => other.clone(),
    }
}

/// Lists the consumer's needs that the publisher does not guarantee, each with its path.
pub fn unmet(path: &str, need: &Value, schema: &Value) -> Vec<String> {
    let mut found = Vec::new();
    let any_code = need["type"] == "string" && schema["anyOf"].is_array();
    // A need without a type takes any value, as a consumer's type does for a union.
    if !need["type"].is_null() && need["type"] != schema["type"] && !any_code {
        found.push(format!("{path} is read as {} and is {}", need["type"], schema["type"]));
        return found;
    }
    for name in need["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if !schema["required"].as_array().is_some_and(|names| names.iter().any(|guaranteed| guaranteed == name)) {
            found.push(format!("{path}.{name} is relied on and not guaranteed"));
        }
    }
    for (name, field) in need["properties"].as_object().into_iter().flatten() {
        match schema["properties"].get(name) {
            Some(guaranteed) => found.extend(unmet(&format!("{path}.{name}"), field, guaranteed)),
            None => found.push(format!("{path}.{name} is read and does not exist")),
        }
    }
    if let Some(items) = need.get("items") {
        found.extend(unmet(&format!("{path}[]"), items, &schema["items"]));
    }
    found
}
