//! The mesh's rules for an event's schema: exact numbers, open sets of codes, and a description of every field.

use serde_json::Value;

use super::keywords::{TYPES, is_format, meant};
use crate::base::names::advice;
use crate::commands::contracts::compatible::{codes_of, takes_any_text};
use crate::commands::graph::Finding;
use crate::project::contracts::folder::SchemaFile;

/// The keywords that a schema may use. `default` is excluded because it gives meaning to an absent field,
/// `additionalProperties` because objects must stay open, and `enum` because it closes a set of codes.
const KEYWORDS: [&str; 16] = [
    "$id",
    "$schema",
    "anyOf",
    "const",
    "description",
    "format",
    "items",
    "maximum",
    "minItems",
    "minimum",
    "pattern",
    "properties",
    "required",
    "title",
    "type",
    "x-event",
];

/// The minimum length of a description, in characters.
const DESCRIPTION_LEN_MIN: usize = 4;

/// Each finding comes with its JSON Pointer.
pub(super) fn check(file: &SchemaFile) -> Vec<(String, Finding)> {
    let mut found = Vec::new();
    walk("body", "", &file.schema, &mut found);
    found.into_iter().map(|(pointer, problem)| (pointer, Finding::error("house-rule", &file.name, problem))).collect()
}

fn walk(path: &str, pointer: &str, schema: &Value, found: &mut Vec<(String, String)>) {
    let Some(keywords) = schema.as_object() else {
        return found.push((pointer.to_owned(), format!("{path} is not a schema")));
    };
    for keyword in keywords.keys().filter(|keyword| !KEYWORDS.contains(&keyword.as_str())) {
        let problem = format!("{path}: `{keyword}` is not allowed in an event's schema: {}", remedy(keyword));
        found.push((format!("{pointer}/{keyword}"), problem));
    }
    let mut problems = Vec::new();
    if schema["description"].as_str().is_none_or(|words| words.chars().count() < DESCRIPTION_LEN_MIN) {
        problems.push(format!("{path} is not described"));
    }
    match (schema["anyOf"].as_array(), schema["type"].as_str()) {
        (Some(branches), _) => codes(path, branches, &mut problems),
        (None, Some("integer")) => bounds(path, schema, &mut problems),
        (None, Some("number")) => problems.push(format!("{path} is a float: amounts and counts are integers")),
        (None, Some("string"))
            if !schema["format"].as_str().is_some_and(is_format) && !schema["pattern"].is_string() =>
        {
            problems.push(format!("{path} takes any text: it needs a pattern, or is an open set of codes"));
        }
        (None, Some(kind)) if !TYPES.contains(&kind) => {
            problems.push(format!("{path}: `{kind}` is no type: {}", advice(kind, TYPES)));
        }
        (None, Some(_)) => {}
        (None, None) => problems.push(format!("{path} has no single type")),
    }
    found.extend(problems.into_iter().map(|problem| (pointer.to_owned(), problem)));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        walk(&format!("{path}.{name}"), &format!("{pointer}/properties/{name}"), field, found);
    }
    if let Some(items) = schema.get("items") {
        walk(&format!("{path}[]"), &format!("{pointer}/items"), items, found);
    }
}

fn remedy(keyword: &str) -> String {
    match (keyword, meant(keyword)) {
        (_, Some(meant)) => return format!("did you mean `{meant}`?"),
        ("enum", _) => "make it an open set, an `anyOf` whose last branch is any string",
        ("minLength" | "maxLength", _) => "put the length into `pattern`",
        ("$ref", _) => "write the schema in its place",
        ("personal" | "x-personal", _) => "list the field in x-event.personal",
        _ => "remove it",
    }
    .to_owned()
}

/// Requires bounds within 2^53 - 1, the largest integer that JavaScript and others represent exactly.
fn bounds(path: &str, schema: &Value, problems: &mut Vec<String>) {
    for bound in ["minimum", "maximum"] {
        match schema[bound].as_i64() {
            None => problems.push(format!("{path} has no {bound}")),
            Some(value) if value.unsigned_abs() > envelope::INTEGER_MAX.unsigned_abs() => {
                problems.push(format!(
                    "{path}: {bound} {value} exceeds 2^53 - 1, the largest integer that every consumer reads exactly"
                ));
            }
            Some(_) => {}
        }
    }
}

fn codes(path: &str, branches: &[Value], problems: &mut Vec<String>) {
    let Some((open, named)) = branches.split_last() else {
        return problems.push(format!("{path} has no branches"));
    };
    if !takes_any_text(open) {
        problems.push(format!("{path} is closed: its last branch has to take any text"));
    }
    for code in named.iter().flat_map(codes_of) {
        if !code.as_str().is_some_and(envelope::is_token) {
            problems.push(format!("{path}: {code} is not a valid code"));
        }
    }
}
