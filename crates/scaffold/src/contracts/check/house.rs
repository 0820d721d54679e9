//! The mesh's rules for an event's schema: exact numbers, open objects, and a description of every field.
//!
//! A closed set of codes and a text without any constraint work, and are hard to change later. They get warnings, and so does a
//! missing description.

use std::collections::BTreeSet;

use cli_base::names::advice;
use project::contracts::folder::SchemaFile;
use serde_json::Value;

use super::keywords::{TYPES, is_format, meant};
use crate::contracts::compatible::{codes_of, takes_any_text};
use crate::graph::{Finding, Severity};

/// The keywords that a schema may use. `default` is excluded because it gives meaning to an absent field.
const KEYWORDS: &str = "$id $schema additionalProperties allOf anyOf const contentEncoding contentMediaType deprecated \
    description enum examples format items maxItems maxLength maxProperties maximum minItems minLength minProperties \
    minimum multipleOf oneOf pattern patternProperties prefixItems properties propertyNames required title type \
    uniqueItems x-event";

/// The minimum length of a description, in characters.
const DESCRIPTION_LEN_MIN: usize = 4;

const UNDESCRIBED: &str = "is not described";

/// A problem, and whether it fails the check.
type Problem = (Severity, String);

/// Each finding comes with its JSON Pointer.
pub(super) fn check(file: &SchemaFile) -> Vec<(String, Finding)> {
    let mut found = Vec::new();
    walk("body", "", &file.schema, true, &mut found);
    let finding =
        |(severity, detail): Problem| Finding { severity, ..Finding::error("house-rule", &file.name, detail) };
    found.into_iter().map(|(pointer, problem)| (pointer, finding(problem))).collect()
}

/// Replaces the warnings about missing descriptions with the first, which counts the others. An adopted application has dozens.
pub(super) fn with_undescribed_folded(mut findings: Vec<Finding>) -> Vec<Finding> {
    let mut undescribed = Vec::from_iter(findings.extract_if(.., |finding| finding.detail.ends_with(UNDESCRIBED)));
    let count = undescribed.len();
    let schemas = BTreeSet::from_iter(undescribed.iter().map(|it| &it.subject)).len();
    undescribed.truncate(1);
    if count > 1 {
        undescribed[0].detail += &format!(", as the first of {count} events and fields in {schemas} schema(s)");
    }
    [findings, undescribed].concat()
}

/// The body and each field need a description. The items of a list and the like share that of their field.
fn walk(path: &str, pointer: &str, schema: &Value, is_named: bool, found: &mut Vec<(String, Problem)>) {
    let Some(keywords) = schema.as_object() else {
        return found.push((pointer.to_owned(), (Severity::Error, format!("{path} is not a schema"))));
    };
    for (keyword, _) in keywords.iter().filter(|(keyword, value)| !is_allowed(keyword, value)) {
        let problem = format!("{path}: `{keyword}` is not allowed in an event's schema: {}", remedy(keyword));
        found.push((format!("{pointer}/{keyword}"), (Severity::Error, problem)));
    }
    let mut problems = Vec::new();
    if is_named && schema["description"].as_str().is_none_or(|words| words.chars().count() < DESCRIPTION_LEN_MIN) {
        problems.push((Severity::Warning, format!("{path} {UNDESCRIBED}")));
    }
    let set_of_codes = schema["anyOf"].as_array().filter(|branches| branches.iter().all(is_of_codes));
    match set_of_codes {
        Some(branches) => codes(path, branches, &mut problems),
        None => types(path, schema, &mut problems),
    }
    found.extend(problems.into_iter().map(|problem| (pointer.to_owned(), problem)));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        walk(&format!("{path}.{name}"), &format!("{pointer}/properties/{name}"), field, true, found);
    }
    // A tuple ends with `"items": false`.
    let items = schema.get("items").filter(|items| !(schema["prefixItems"].is_array() && items.is_boolean()));
    let values = schema.get("additionalProperties").filter(|values| values.is_object());
    for (keyword, inner) in [("items", items), ("additionalProperties", values)] {
        if let Some(inner) = inner {
            walk(&format!("{path}[]"), &format!("{pointer}/{keyword}"), inner, false, found);
        }
    }
    for keyword in ["prefixItems", "anyOf", "oneOf", "allOf"].into_iter().filter(|_| set_of_codes.is_none()) {
        for (index, inner) in schema[keyword].as_array().into_iter().flatten().enumerate() {
            // A member of `allOf` without a type only adds a constraint.
            if keyword != "allOf" || inner.get("type").is_some() {
                let path = if keyword == "prefixItems" { format!("{path}[{index}]") } else { path.to_owned() };
                walk(&path, &format!("{pointer}/{keyword}/{index}"), inner, false, found);
            }
        }
    }
}

/// `additionalProperties` gives the values of a map. It must not close an object, which may gain fields.
fn is_allowed(keyword: &str, value: &Value) -> bool {
    KEYWORDS.split(' ').any(|allowed| allowed == keyword) && (keyword != "additionalProperties" || value.is_object())
}

fn remedy(keyword: &str) -> String {
    match (keyword, meant(keyword)) {
        (_, Some(meant)) => return format!("did you mean `{meant}`?"),
        ("$ref", _) => "write the schema in its place",
        ("personal" | "x-personal", _) => "list the field in x-event.personal",
        _ => "remove it",
    }
    .to_owned()
}

fn types(path: &str, schema: &Value, problems: &mut Vec<Problem>) {
    let has = |keywords: &[&str]| keywords.iter().any(|keyword| schema.get(*keyword).is_some());
    if has(&["enum"]) {
        problems.push(closed(path));
    }
    let kinds: Vec<&Value> = match schema.get("type") {
        Some(Value::Array(kinds)) => kinds.iter().collect(),
        kind => kind.into_iter().collect(),
    };
    let is_listed = has(&["const", "enum"]);
    if kinds.is_empty() && !is_listed && !has(&["anyOf", "oneOf", "allOf"]) {
        problems.push((Severity::Error, format!("{path} has no type: give it one")));
    }
    let is_free_text = !schema["format"].as_str().is_some_and(is_format) && !has(&["pattern", "maxLength", "allOf"]);
    let error = |problem: String| (Severity::Error, problem);
    for kind in kinds.into_iter().map(|kind| kind.as_str().unwrap_or_default()) {
        match kind {
            _ if !TYPES.contains(&kind) => {
                problems.push(error(format!("{path}: `{kind}` is no type: {}", advice(kind, TYPES))));
            }
            "null" => problems.push(error(format!("{path} may be null, which an event cannot hold: leave it out"))),
            "integer" if !is_listed => problems.extend(bounds(path, schema).into_iter().map(error)),
            "number" if !is_listed => {
                problems.push(error(format!("{path} is a float: use an integer of a smaller unit, or a decimal")));
            }
            "string" if !is_listed && is_free_text => {
                problems.push((Severity::Warning, format!("{path} takes any text: give it a pattern or a length")));
            }
            _ => {}
        }
    }
}

/// Requires bounds within 2^53 - 1, the largest integer that JavaScript and others represent exactly.
fn bounds(path: &str, schema: &Value) -> Vec<String> {
    let problem = |bound: &str| match schema[bound].as_i64() {
        None => Some(format!("{path} has no {bound}")),
        Some(value) if value.unsigned_abs() > envelope::INTEGER_MAX.unsigned_abs() => Some(format!(
            "{path}: {bound} {value} exceeds 2^53 - 1, the largest integer that every consumer reads exactly"
        )),
        Some(_) => None,
    };
    ["minimum", "maximum"].into_iter().filter_map(problem).collect()
}

/// Whether a branch lists codes, or takes any other.
fn is_of_codes(branch: &Value) -> bool {
    takes_any_text(branch) || codes_of(branch).into_iter().all(Value::is_string)
}

fn codes(path: &str, branches: &[Value], problems: &mut Vec<Problem>) {
    let Some((open, named)) = branches.split_last() else {
        return problems.push((Severity::Error, format!("{path} has no branches")));
    };
    if !takes_any_text(open) {
        problems.push(closed(path));
    }
    for code in named.iter().flat_map(codes_of).filter_map(Value::as_str).filter(|code| !envelope::is_token(code)) {
        problems.push((Severity::Warning, format!("{path}: {code:?} is no code in snake_case")));
    }
}

fn closed(path: &str) -> Problem {
    let remedy = "an open set is an `anyOf` whose last branch is any string";
    (Severity::Warning, format!("{path} is a closed set, so a new code will need a new major version: {remedy}"))
}
