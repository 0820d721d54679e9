//! Compares the schema of a reader with that of a writer, inside objects, lists, maps and unions.
//!
//! A writer is taken to write only the fields that it declares. Where acceptance cannot be decided, as for two patterns, the
//! schemas count as different.

use std::cmp::Ordering;

use serde_json::{Map, Value, json};

use super::codes_of;

/// The keywords that say nothing about a body. So do those that begin with `x-`.
const ANNOTATIONS: [&str; 9] =
    ["$id", "$schema", "$comment", "title", "description", "examples", "deprecated", "readOnly", "writeOnly"];
const LOWER_BOUNDS: [&str; 5] = ["minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties"];
const UPPER_BOUNDS: [&str; 5] = ["maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties"];
/// The constraints that a writer satisfies only by having the same.
const EXACT: [&str; 6] = ["format", "pattern", "multipleOf", "uniqueItems", "contentEncoding", "contentMediaType"];
/// The keywords that have a comparison of their own.
const STRUCTURE: [&str; 11] = [
    "type",
    "const",
    "enum",
    "anyOf",
    "oneOf",
    "properties",
    "required",
    "additionalProperties",
    "propertyNames",
    "items",
    "prefixItems",
];

/// One way in which a reader differs from a writer.
#[derive(Debug)]
pub(super) struct Difference {
    pub(super) path: String,
    pub(super) kind: DifferenceKind,
}

#[derive(Debug, PartialEq)]
pub(super) enum DifferenceKind {
    /// The writer does not satisfy a keyword of the reader. Null stands for an absent keyword.
    Constraint { name: String, reader: Value, writer: Value },
    /// The two differ in a keyword whose effect on a body is not known here.
    Other { name: String, reader: Value, writer: Value },
    /// The reader requires a field that the writer may leave out.
    Optional,
    /// The reader requires a field that the writer does not have.
    Missing,
    /// The writer has a code that the reader refuses.
    UnknownCode(Value),
    /// The reader has an optional field that the writer does not have. No body fails for that.
    Absent,
    /// The reader names a code that the writer does not name. No body fails for that.
    AbsentCode(Value),
}

impl DifferenceKind {
    fn fails_a_body(&self) -> bool {
        !matches!(self, Self::Absent | Self::AbsentCode(_))
    }
}

/// The values that a schema allows: single ones, and those of branches that have at most one type.
#[derive(Default)]
struct Alternatives {
    codes: Vec<Value>,
    branches: Vec<Value>,
}

pub(super) fn is_annotation(keyword: &str) -> bool {
    ANNOTATIONS.contains(&keyword) || keyword.starts_with("x-")
}

/// Empty if the reader accepts every body of the writer, and names nothing that the writer lacks. An absent schema accepts anything.
pub(super) fn differences(path: &str, reader: &Value, writer: &Value) -> Vec<Difference> {
    let at = |kind| Difference { path: path.to_owned(), kind };
    if reader == writer || reader.is_null() {
        return Vec::new();
    }
    let read = Alternatives::of(reader);
    let written = Alternatives::of(writer);
    let mut found = other_keywords(path, reader, writer);
    for code in written.codes.iter().filter(|code| !read.codes.contains(code)) {
        let accepts =
            |branch: &Value| of_branch(path, branch, &schema_of(code)).iter().all(|it| !it.kind.fails_a_body());
        if !read.branches.iter().any(accepts) {
            found.push(at(DifferenceKind::UnknownCode(code.clone())));
        }
    }
    found.extend(
        read.codes.iter().filter(|code| !written.codes.contains(code)).cloned().map(DifferenceKind::AbsentCode).map(at),
    );
    for branch in &written.branches {
        let closed = || {
            vec![at(DifferenceKind::Constraint {
                name: "enum".to_owned(),
                reader: json!(read.codes),
                writer: Value::Null,
            })]
        };
        found.extend(of_closest(path, &read.branches, branch).unwrap_or_else(closed));
    }
    found
}

/// The differences from the reader's branch that fits best. A constant field, as in a tagged union, tells most about that.
fn of_closest(path: &str, readers: &[Value], writer: &Value) -> Option<Vec<Difference>> {
    let is_tag = |it: &Difference| matches!(it.kind, DifferenceKind::UnknownCode(_));
    let is_type = |it: &Difference| {
        it.path == path && matches!(&it.kind, DifferenceKind::Constraint { name, .. } if name == "type")
    };
    let distance = |found: &Vec<Difference>| {
        let failures = found.iter().filter(|it| it.kind.fails_a_body()).count();
        (found.iter().any(is_type), found.iter().filter(|it| is_tag(it)).count(), failures, found.len())
    };
    readers.iter().map(|reader| of_branch(path, reader, writer)).min_by_key(distance)
}

fn of_branch(path: &str, reader: &Value, writer: &Value) -> Vec<Difference> {
    let unsatisfied = |name: &str| {
        let kind = DifferenceKind::Constraint {
            name: name.to_owned(),
            reader: reader[name].clone(),
            writer: writer[name].clone(),
        };
        Difference { path: path.to_owned(), kind }
    };
    let is_wider = reader["type"] == "number" && writer["type"] == "integer";
    if !reader["type"].is_null() && reader["type"] != writer["type"] && !is_wider {
        return vec![unsatisfied("type")];
    }
    let constraints = LOWER_BOUNDS.into_iter().chain(UPPER_BOUNDS).chain(EXACT);
    let mut found =
        Vec::from_iter(constraints.filter(|name| !satisfies(name, &reader[*name], &writer[*name])).map(unsatisfied));
    found.extend(other_keywords(path, reader, writer));
    found.extend(of_fields(path, reader, writer));
    found.extend(of_items(path, reader, writer));
    found
}

fn satisfies(name: &str, reader: &Value, writer: &Value) -> bool {
    let is_count = name.starts_with("min") && name != "minimum";
    if reader.is_null() || reader == writer || *reader == false || (is_count && *reader == 0) {
        return true;
    }
    // Beyond 2^53, two integers can be the same float.
    let whole = |number: &Value| number.as_number()?.as_i128();
    let exactly = whole(writer).zip(whole(reader)).map(|(writer, reader)| writer.cmp(&reader));
    match exactly.or_else(|| writer.as_f64()?.partial_cmp(&reader.as_f64()?)) {
        Some(Ordering::Equal) => true,
        Some(Ordering::Greater) => LOWER_BOUNDS.contains(&name),
        Some(Ordering::Less) => UPPER_BOUNDS.contains(&name),
        None => false,
    }
}

fn of_fields(path: &str, reader: &Value, writer: &Value) -> Vec<Difference> {
    let required =
        |schema: &Value| Vec::from_iter(list(schema, "required").iter().filter_map(Value::as_str).map(str::to_owned));
    let relied_on = required(reader);
    let guaranteed = required(writer);
    let read = &reader["properties"];
    let written = &writer["properties"];
    let read_values = &reader["additionalProperties"];
    let written_values = &writer["additionalProperties"];
    let mut found = Vec::new();
    for name in relied_on.iter().filter(|name| !guaranteed.contains(name)) {
        let kind = if written.get(name).is_some() { DifferenceKind::Optional } else { DifferenceKind::Missing };
        found.push(Difference { path: format!("{path}.{name}"), kind });
    }
    for (name, field) in read.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        match written.get(name).or(written_values.is_object().then_some(written_values)) {
            Some(theirs) if guaranteed.contains(name) => found.extend(differences(&path, field, theirs)),
            Some(theirs) => found.extend(differences(&path, &never_null(field), &never_null(theirs))),
            None if guaranteed.contains(name) => found.extend(differences(&path, field, &Value::Null)),
            None if relied_on.contains(name) => {}
            None => found.push(Difference { path, kind: DifferenceKind::Absent }),
        }
    }
    for (name, field) in written.as_object().into_iter().flatten().filter(|(name, _)| read.get(name).is_none()) {
        found.extend(differences(&format!("{path}.{name}"), read_values, field));
    }
    found.extend(differences(&format!("{path}[]"), read_values, written_values));
    found.extend(differences(&format!("the keys of {path}"), &reader["propertyNames"], &writer["propertyNames"]));
    found
}

fn of_items(path: &str, reader: &Value, writer: &Value) -> Vec<Difference> {
    fn item(schema: &Value, position: usize) -> &Value {
        list(schema, "prefixItems").get(position).unwrap_or(&schema["items"])
    }
    let positions = list(reader, "prefixItems").len().max(list(writer, "prefixItems").len());
    let at = |position| differences(&format!("{path}[{position}]"), item(reader, position), item(writer, position));
    (0..positions).flat_map(at).chain(differences(&format!("{path}[]"), &reader["items"], &writer["items"])).collect()
}

/// Compares the reader's keywords that have no rule here. The definitions of recursive types are schemas, and so are the
/// members of `allOf` and `patternProperties`.
fn other_keywords(path: &str, reader: &Value, writer: &Value) -> Vec<Difference> {
    let has_rule =
        |name: &str| [&STRUCTURE[..], &LOWER_BOUNDS, &UPPER_BOUNDS, &EXACT].iter().any(|all| all.contains(&name));
    let mut found = Vec::new();
    for (name, ours) in
        reader.as_object().into_iter().flatten().filter(|(name, _)| !has_rule(name) && !is_annotation(name))
    {
        let theirs = &writer[name];
        match (name.as_str(), ours, theirs) {
            ("$defs" | "patternProperties", Value::Object(ours), Value::Object(theirs))
                if ours.keys().eq(theirs.keys()) =>
            {
                found.extend(
                    ours.iter().flat_map(|(key, inner)| differences(&format!("{path}[{key}]"), inner, &theirs[key])),
                );
            }
            ("allOf", Value::Array(ours), Value::Array(theirs)) if ours.len() == theirs.len() => {
                found.extend(ours.iter().zip(theirs).flat_map(|(ours, theirs)| differences(path, ours, theirs)));
            }
            _ if ours == theirs => {}
            _ => {
                let kind = DifferenceKind::Other { name: name.clone(), reader: ours.clone(), writer: theirs.clone() };
                found.push(Difference { path: path.to_owned(), kind });
            }
        }
    }
    found
}

impl Alternatives {
    fn of(schema: &Value) -> Self {
        let mut all = Self::default();
        all.add(schema, &Map::new());
        all
    }

    /// `outer` has the keywords that stand beside a union, and hold for each of its branches.
    fn add(&mut self, schema: &Value, outer: &Map<String, Value>) {
        if *schema == false {
            return;
        }
        let mut keywords = outer.clone();
        keywords.extend(schema.as_object().cloned().unwrap_or_default());
        if let Some(Value::Array(branches)) = keywords.remove("anyOf").or_else(|| keywords.remove("oneOf")) {
            let merged = branches.iter().map(|branch| with_fields_of(&keywords, branch));
            return merged.for_each(|branch| self.add(&branch, &keywords));
        }
        let schema = Value::Object(keywords);
        if schema.get("const").is_some() || schema["enum"].is_array() {
            self.codes.extend(codes_of(&schema).into_iter().cloned());
        } else if let Some(types) = schema["type"].as_array() {
            self.branches.extend(types.iter().map(|one| with(&schema, "type", one.clone())));
        } else {
            self.branches.push(schema);
        }
    }
}

/// A branch of a union, with the fields that stand beside the union.
fn with_fields_of(outer: &Map<String, Value>, branch: &Value) -> Value {
    let mut merged = branch.clone();
    if let (Some(Value::Object(shared)), Some(Value::Object(own))) =
        (outer.get("properties"), merged.get_mut("properties"))
    {
        for (name, field) in shared {
            own.entry(name).or_insert_with(|| field.clone());
        }
    }
    if let (Some(Value::Array(shared)), Some(Value::Array(own))) = (outer.get("required"), merged.get_mut("required")) {
        own.extend_from_slice(shared);
    }
    merged
}

/// An optional field is left out, and never written as null, whatever its generator says.
fn never_null(field: &Value) -> Value {
    let mut object = json!({ "properties": { "field": field } });
    sagamesh_contracts::contract::never_null(&mut object);
    object["properties"]["field"].take()
}

/// The narrowest schema of one value that has no `const`.
fn schema_of(code: &Value) -> Value {
    match code {
        Value::String(text) => {
            json!({ "type": "string", "minLength": text.chars().count(), "maxLength": text.chars().count() })
        }
        Value::Number(number) => {
            json!({ "type": if number.is_f64() { "number" } else { "integer" }, "minimum": number, "maximum": number })
        }
        Value::Bool(_) => json!({ "type": "boolean" }),
        Value::Null => json!({ "type": "null" }),
        Value::Array(_) => json!({ "type": "array" }),
        Value::Object(_) => json!({ "type": "object" }),
    }
}

fn with(schema: &Value, keyword: &str, value: Value) -> Value {
    let mut changed = schema.clone();
    changed[keyword] = value;
    changed
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema[keyword].as_array().map_or(&[], Vec::as_slice)
}
