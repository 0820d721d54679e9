//! Generates a deterministic sample body that satisfies a schema.
//!
//! The libraries make up values too, to try a type without `meshctl`. `libraries/sample-cases.json` tests all three.

use regex_syntax::hir::{Class, ClassUnicodeRange, Hir, HirKind};
use serde_json::{Map, Value, json};

/// The name of the sample that `sync` writes.
pub(crate) const FIRST: &str = "first.json";

/// Candidate strings, tried in this order. They read better than the shortest match of a pattern.
const TEXTS: [&str; 12] = [
    "example",
    "EUR",
    "EXAMPLE",
    "someone@example.org",
    "01900000-0000-7000-8000-000000000001",
    "2026-01-31T09:30:00.123Z",
    "2026-01-31",
    "https://example.org/",
    "192.0.2.1",
    "2001:db8::1",
    "09:30:00Z",
    "PT1H",
];

/// Whether `body` satisfies `schema`, formats included.
pub(crate) fn fits(schema: &Value, body: &Value) -> bool {
    problem(schema, body).is_none()
}

/// Why `body` does not satisfy `schema`.
pub fn problem(schema: &Value, body: &Value) -> Option<String> {
    match jsonschema::options().should_validate_formats(true).build(schema) {
        Ok(validator) => validator.validate(body).err().map(|error| format!("body{}: {error}", error.instance_path())),
        Err(error) => Some(format!("it is not a valid JSON Schema: {error}")),
    }
}

/// Generates a value for `schema`. The caller must validate it, because some constraints cannot be satisfied by guessing.
pub fn of(schema: &Value) -> Value {
    let given = [&schema["examples"][0], &schema["const"], &schema["enum"][0]];
    if let Some(value) = given.into_iter().find(|value| !value.is_null()) {
        return value.clone();
    }
    if let Some(branch) = [&schema["anyOf"][0], &schema["oneOf"][0]].into_iter().find(|branch| !branch.is_null()) {
        return of(branch);
    }
    match schema["type"].as_str().or_else(|| schema["type"][0].as_str()) {
        Some("string") => text(schema),
        Some("integer" | "number") => number(schema),
        Some("boolean") => json!(true),
        Some("null") => Value::Null,
        Some("array") => list(schema),
        _ => object(schema),
    }
}

fn object(schema: &Value) -> Value {
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Value::Object(required.map(|name| (name.to_owned(), of(&schema["properties"][name]))).collect::<Map<_, _>>())
}

fn list(schema: &Value) -> Value {
    if let Some(positions) = schema["prefixItems"].as_array() {
        return positions.iter().map(of).collect();
    }
    // A `$ref` indicates a recursive type, and only an empty list ends the recursion.
    let least = schema["minItems"].as_u64().unwrap_or(u64::from(schema["items"]["$ref"].is_null()));
    (0..least).map(|_| of(&schema["items"])).collect()
}

/// The number within the bounds that is closest to 2.
fn number(schema: &Value) -> Value {
    let keyword = |name: &str| schema[name].as_f64();
    let above = keyword("exclusiveMinimum").unwrap_or(f64::NEG_INFINITY);
    let below = keyword("exclusiveMaximum").unwrap_or(f64::INFINITY);
    let step = keyword("multipleOf").unwrap_or(((below - above) / 2.0).min(1.0));
    let least = keyword("minimum").unwrap_or(above + step);
    let most = keyword("maximum").unwrap_or(below - step);
    let within = least.max(2.0).min(most);
    let number = keyword("multipleOf").map_or(within, |step| (within / step).ceil() * step);
    // A whole number is written without a fraction, so that an integer type can read it.
    number.to_string().parse().unwrap_or_default()
}

fn text(schema: &Value) -> Value {
    let pattern = schema["pattern"].as_str().and_then(|pattern| regex_syntax::parse(pattern).ok());
    let length = schema["minLength"].as_u64().and_then(|length| usize::try_from(length).ok()).unwrap_or(1);
    let made = pattern.map_or_else(|| "x".repeat(length), |pattern| shortest(&pattern));
    TEXTS.into_iter().map(Value::from).find(|text| fits(schema, text)).unwrap_or_else(|| made.into())
}

/// Generates a short string that matches the pattern.
fn shortest(pattern: &Hir) -> String {
    match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into_owned(),
        HirKind::Class(Class::Unicode(class)) => {
            let takes = |character: &char| class.iter().any(|range| (range.start()..=range.end()).contains(character));
            let readable = ['A', 'a', '1'].into_iter().find(takes);
            readable.or_else(|| class.iter().next().map(ClassUnicodeRange::start)).into_iter().collect()
        }
        HirKind::Repetition(repetition) => shortest(&repetition.sub).repeat(repetition.min as usize),
        HirKind::Capture(capture) => shortest(&capture.sub),
        HirKind::Concat(parts) => parts.iter().map(shortest).collect(),
        HirKind::Alternation(branches) => branches.first().map(shortest).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_valid_and_is_the_first_choice_of_the_libraries() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../libraries/sample-cases.json");
        let file: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        for case in file["choices"].as_array().unwrap() {
            let sample = of(&case["schema"]);
            assert_eq!(&sample, case.get("sample").unwrap_or(&case["values"][0]), "{case}");
            assert_eq!(problem(&case["schema"], &sample), None, "{case}");
        }
    }
}
