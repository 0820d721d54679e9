//! Rewrites a JSON Schema from Zod or Pydantic in the form of the project's other schemas.
//!
//! The same type then has the same schema in both, and in their later versions, so an upgrade does not look like a changed
//! contract.

use envelope::INTEGER_MAX;
use serde_json::{Map, Value, json};

use crate::contracts::check::keywords::is_format;

type Keywords = Map<String, Value>;

/// Keywords that say nothing about a published body, which has every default filled in.
const DROPPED: [&str; 10] =
    ["$schema", "$id", "id", "$defs", "title", "default", "readOnly", "writeOnly", "discriminator", "x-personal"];
const DEFINITIONS: &str = "#/$defs/";

pub(in crate::sync) fn normalised(root: &Value) -> Value {
    let mut rewriter = Rewriter { definitions: &root["$defs"], open: Vec::new(), recursive: Keywords::new() };
    let mut schema = rewriter.schema(root);
    if let Some(keywords) = schema.as_object_mut().filter(|_| !rewriter.recursive.is_empty()) {
        keywords.insert("$defs".to_owned(), rewriter.recursive.into());
    }
    schema
}

struct Rewriter<'a> {
    definitions: &'a Value,
    /// The definitions that are being written in place.
    open: Vec<&'a str>,
    /// Those that refer to themselves, and so have to stay.
    recursive: Keywords,
}

impl<'a> Rewriter<'a> {
    fn schema(&mut self, given: &'a Value) -> Value {
        let Some(own) = given.as_object() else { return given.clone() };
        let mut keywords = Keywords::new();
        for (keyword, value) in own.iter().filter(|(keyword, _)| !DROPPED.contains(&keyword.as_str())) {
            let value = match (keyword.as_str(), value) {
                ("properties", Value::Object(all)) => all.iter().map(|(name, it)| (name, self.schema(it))).collect(),
                ("anyOf" | "oneOf" | "allOf" | "prefixItems", Value::Array(all)) => {
                    all.iter().map(|it| self.schema(it)).collect()
                }
                ("items" | "additionalProperties" | "propertyNames", _) => self.schema(value),
                _ => value.clone(),
            };
            keywords.insert(keyword.clone(), value);
        }
        if let Some(definition) = self.definition(given) {
            keywords.remove("$ref");
            merge(&mut keywords, definition);
        }
        object(&mut keywords);
        match keywords.get("type").and_then(Value::as_str) {
            Some("integer") => integer(&mut keywords),
            Some("string") => string(&mut keywords),
            _ => {}
        }
        keywords.into()
    }

    /// The definition that a `$ref` names, unless that contains this reference.
    fn definition(&mut self, schema: &'a Value) -> Option<Value> {
        let name = schema["$ref"].as_str()?.strip_prefix(DEFINITIONS)?;
        let given = self.definitions.get(name)?;
        if self.open.contains(&name) {
            self.recursive.entry(name).or_insert(Value::Null);
            return None;
        }
        self.open.push(name);
        let definition = self.schema(given);
        self.open.pop();
        if let Some(kept) = self.recursive.get_mut(name) {
            kept.clone_from(&definition);
        }
        Some(definition)
    }
}

/// Adds a type's keywords to a field's, which take precedence.
fn merge(field: &mut Keywords, of_type: Value) {
    let Value::Object(keywords) = of_type else { return };
    for (keyword, value) in keywords {
        field.entry(keyword).or_insert(value);
    }
}

/// Leaves an object open, and makes its nullable fields optional: a library publishes no nulls.
fn object(keywords: &mut Keywords) {
    keywords.retain(|keyword, value| match keyword.as_str() {
        "additionalProperties" => value.as_object().is_some_and(|schema| !schema.is_empty()),
        "propertyNames" => *value != json!({ "type": "string" }),
        _ => true,
    });
    let listed = keywords.remove("required").and_then(|names| serde_json::from_value::<Vec<String>>(names).ok());
    let mut required = listed.unwrap_or_default();
    for (name, field) in keywords.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if field.as_object_mut().is_some_and(remove_null) {
            required.retain(|other| other != name);
        }
    }
    required.sort();
    if !required.is_empty() {
        keywords.insert("required".to_owned(), json!(required));
    }
}

/// Removes null from a field's alternatives. Returns whether it was among them.
fn remove_null(field: &mut Keywords) -> bool {
    let (keyword, null) =
        if field.contains_key("anyOf") { ("anyOf", json!({ "type": "null" })) } else { ("type", json!("null")) };
    let Some(alternatives) = field.get_mut(keyword).and_then(Value::as_array_mut) else { return false };
    let Some(position) = alternatives.iter().position(|one| *one == null) else { return false };
    alternatives.remove(position);
    if alternatives.len() == 1 {
        let only = alternatives.remove(0);
        field.remove(keyword);
        merge(field, if keyword == "type" { json!({ "type": only }) } else { only });
    }
    true
}

/// Gives an integer inclusive bounds, within the range that an event may hold.
fn integer(keywords: &mut Keywords) {
    for (bound, exclusive, inwards) in [("minimum", "exclusiveMinimum", 1), ("maximum", "exclusiveMaximum", -1)] {
        // Multiplying by `inwards` makes the tightest bound the largest.
        let tightness = |value: &Value, step: i64| {
            let whole = value.as_i64().or_else(|| value.as_f64().filter(|it| it.fract() == 0.0).map(|it| it as i64));
            whole.map(|whole| whole.saturating_mul(inwards).saturating_add(step))
        };
        let mut tightest = -INTEGER_MAX;
        for (keyword, step) in [(bound, 0), (exclusive, 1)] {
            if let Some(given) = keywords.get(keyword).and_then(|value| tightness(value, step)) {
                tightest = tightest.max(given);
                keywords.remove(keyword);
            }
        }
        keywords.entry(bound).or_insert(json!(tightest.saturating_mul(inwards)));
    }
}

/// Keeps a standard format without the pattern by which Zod checks it, and a pattern without a format of Zod's own.
fn string(keywords: &mut Keywords) {
    let Some(format) = keywords.get("format").and_then(Value::as_str) else { return };
    // Pydantic names a version, as in `uuid4`.
    let format = if format.starts_with("uuid") { "uuid" } else { format }.to_owned();
    if is_format(&format) {
        keywords.remove("pattern");
        keywords.insert("format".to_owned(), format.into());
    } else if keywords.contains_key("pattern") {
        keywords.remove("format");
    }
}
