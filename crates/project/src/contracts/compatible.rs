//! The rules of compatibility, for `sync`, `meshctl check` and the gate. Does no I/O.
//!
//! Each rule asks `reading` whether one schema accepts every body that another allows. Two revisions must do so in both
//! directions, and a consumer's need must accept what its publisher writes.

mod reading;

use serde_json::Value;

use reading::{Difference, DifferenceKind, differences};

/// The fields of `x-event` that are part of the contract.
const EVENT: [&str; 3] = ["type", "publisher", "key"];

/// The incompatible changes from an earlier to a later revision, each with its path.
pub fn problems(earlier: &Value, later: &Value) -> Vec<String> {
    let changed = |path: &str, name: &str, before: &Value, after: &Value| {
        format!("{path}: {name} was {} and is {}", shown(before), shown(after))
    };
    let for_earlier_readers =
        differences("body", earlier, later).into_iter().map(|Difference { path, kind }| match kind {
            DifferenceKind::Constraint { name, reader, writer } | DifferenceKind::Other { name, reader, writer } => {
                changed(&path, &name, &reader, &writer)
            }
            DifferenceKind::Optional => format!("{path} was required and is optional"),
            DifferenceKind::Missing | DifferenceKind::Absent => format!("{path} was removed"),
            DifferenceKind::UnknownCode(code) => format!("{path}: the code {code} was added to a closed set"),
            DifferenceKind::AbsentCode(code) => format!("{path}: the code {code} was removed"),
        });
    let for_later_readers =
        differences("body", later, earlier).into_iter().filter_map(|Difference { path, kind }| match kind {
            DifferenceKind::Constraint { name, reader, writer } | DifferenceKind::Other { name, reader, writer } => {
                Some(changed(&path, &name, &writer, &reader))
            }
            DifferenceKind::Optional => Some(format!("{path} was optional and is required")),
            DifferenceKind::Missing => Some(format!("{path} was added and is required")),
            DifferenceKind::UnknownCode(code) => Some(format!("{path}: the code {code} was removed")),
            // A revision may add an optional field, and a code to an open set.
            DifferenceKind::Absent | DifferenceKind::AbsentCode(_) => None,
        });
    distinct(of_identity(earlier, later).chain(for_earlier_readers).chain(for_later_readers))
}

/// Lists the consumer's needs that the publisher does not guarantee, each with its path.
pub fn unmet(path: &str, need: &Value, schema: &Value) -> Vec<String> {
    let unmet = |Difference { path, kind }| match kind {
        DifferenceKind::Constraint { name, reader, writer } if name == "type" => {
            Some(format!("{path} is read as {reader} and is {writer}"))
        }
        DifferenceKind::Constraint { name, reader, writer } => {
            Some(format!("{path} is read with {name} {reader}, and its {name} is {}", shown(&writer)))
        }
        DifferenceKind::Optional | DifferenceKind::Missing => Some(format!("{path} is relied on and not guaranteed")),
        DifferenceKind::UnknownCode(code) => Some(format!("{path} is read without the code {code}")),
        DifferenceKind::Absent | DifferenceKind::AbsentCode(_) | DifferenceKind::Other { .. } => None,
    };
    distinct(differences(path, need, schema).into_iter().filter_map(unmet))
}

/// The paths of the optional fields that a consumer reads and the publisher does not have. Such a consumer decodes every body.
pub fn absent(need: &Value, schema: &Value) -> Vec<String> {
    let absent = differences("body", need, schema).into_iter().filter(|it| it.kind == DifferenceKind::Absent);
    distinct(absent.map(|it| it.path))
}

/// The losses of a consumer whose publisher's schema changes from `before` to `after`, besides those that [`unmet`] finds.
///
/// A need that is no copy of a schema has only names and types. Its consumer has been reading `before`, and may rely on the
/// formats, bounds and codes that the fields have there.
pub fn losses(need: Option<&Value>, before: &Value, after: &Value) -> Vec<String> {
    let mut found = Vec::from_iter(of_identity(before, after));
    let Some(need) = need else { return found };
    let is_complete = need.get("x-event").is_some() || !unmet("body", need, before).is_empty();
    let reader = if is_complete { need.clone() } else { narrowed(before, need) };
    let vanished = absent(&reader, after).into_iter().filter(|path| !absent(&reader, before).contains(path));
    found.extend(vanished.map(|path| format!("{path} is read and does not exist")));
    let known = unmet("body", need, after);
    found.extend(unmet("body", &reader, after).into_iter().filter(|problem| !known.contains(problem)));
    found
}

/// A schema without the fields that a need does not name.
fn narrowed(schema: &Value, need: &Value) -> Value {
    let mut kept = schema.clone();
    if let Some(fields) = kept.get_mut("properties").and_then(Value::as_object_mut) {
        fields.retain(|name, _| need["properties"].get(name).is_some());
        fields.iter_mut().for_each(|(name, field)| *field = narrowed(field, &need["properties"][name]));
        kept["required"] = need["required"].clone();
    }
    // Whatever a need leaves unsaid inside a list, a map or a union counts as read.
    for keyword in ["items", "additionalProperties"] {
        if let (Some(inner), Some(needed)) = (schema.get(keyword), need.get(keyword)) {
            kept[keyword] = narrowed(inner, needed);
        }
    }
    for keyword in ["anyOf", "oneOf"].into_iter().filter(|_| need.get("properties").is_some()) {
        if let Some(branches) = schema[keyword].as_array() {
            kept[keyword] = branches.iter().map(|branch| narrowed(branch, need)).collect();
        }
    }
    kept
}

fn of_identity<'a>(earlier: &'a Value, later: &'a Value) -> impl Iterator<Item = String> + 'a {
    EVENT.into_iter().filter_map(move |name| {
        let before = &earlier["x-event"][name];
        let after = &later["x-event"][name];
        (before != after).then(|| format!("x-event.{name} was {before} and is {after}"))
    })
}

fn shown(keyword: &Value) -> String {
    if keyword.is_null() { "absent".to_owned() } else { keyword.to_string() }
}

fn distinct(all: impl Iterator<Item = String>) -> Vec<String> {
    let mut found = Vec::new();
    for one in all {
        if !found.contains(&one) {
            found.push(one);
        }
    }
    found
}

/// Whether a branch accepts any string: it has the type `string` and no other constraint.
pub fn takes_any_text(branch: &Value) -> bool {
    let is_open = |keyword: &String| keyword == "type" || reading::is_annotation(keyword);
    branch["type"] == "string" && branch.as_object().is_some_and(|keywords| keywords.keys().all(is_open))
}

/// The codes in a branch: one as `const`, or several as `enum`.
pub fn codes_of(branch: &Value) -> Vec<&Value> {
    branch["enum"].as_array().map_or_else(|| vec![&branch["const"]], |codes| codes.iter().collect())
}
