//! Reduces a JSON Schema to the constraints that the SQL function `mesh.schema_problem` checks. Does no I/O.
//!
//! A constraint that cannot be expressed is left out, so the result accepts every body that the schema accepts.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look};
use serde_json::{Map, Value, json};

/// The largest bound of a repetition that PostgreSQL accepts.
const REPEAT_MAX: u32 = 255;
/// Larger expressions take PostgreSQL long to compile, or are refused as too complex.
const STATES_MAX: u32 = 2_000;

/// The shapes of the formats that subscribers parse.
const FORMATS: [(&str, &str); 3] = [
    ("uuid", "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$"),
    ("date", "^[0-9]{4}-[0-9]{2}-[0-9]{2}$"),
    ("date-time", "^[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt][0-9]{2}:[0-9]{2}:[0-9]{2}([.][0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})$"),
];

pub(super) fn of(schema: &Value) -> Value {
    let mut reduced = Map::new();
    let mut set = |name: &str, value: Option<Value>| {
        if let Some(value) = value {
            reduced.insert(name.to_owned(), value);
        }
    };
    let is_set_of_codes = schema["anyOf"].as_array().is_some_and(|all| all.iter().all(|it| it["type"] == "string"));
    let kind = match schema["type"].as_str() {
        None if is_set_of_codes => Some("string"),
        declared => declared,
    };
    set("type", kind.map(Value::from));
    set("enum", schema.get("const").map(|only| json!([only])).or_else(|| schema.get("enum").cloned()));
    for bound in ["minimum", "maximum"] {
        set(bound, schema.get(bound).filter(|value| value.is_number()).cloned());
    }
    set("minItems", schema["minItems"].as_u64().map(Value::from));
    // With `prefixItems`, `items` applies to the later items only.
    set("items", schema.get("items").filter(|_| schema["prefixItems"].is_null()).map(of));
    set("fields", Some(fields(schema)).filter(|fields| !fields.is_empty()).map(Value::from));
    if let Some(pattern) = schema["pattern"].as_str() {
        set("form", Some(format!("match {pattern}").into()));
        if let Ok(parsed) = regex_syntax::parse(pattern) {
            let (parsed, lengths) = without_length(parsed);
            set("minLength", lengths.map(|(least, _)| least.into()));
            set("maxLength", lengths.and_then(|(_, most)| most).map(Value::from));
            set("regex", (states(&parsed) <= STATES_MAX).then(|| expression(&parsed).into()));
        }
    } else if let Some((format, shape)) = FORMATS.iter().find(|(format, _)| schema["format"] == *format) {
        set("form", Some(format!("be a {format}").into()));
        set("regex", Some((*shape).into()));
    }
    reduced.into()
}

fn fields(schema: &Value) -> Vec<Value> {
    let required: BTreeSet<&str> =
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let described: BTreeSet<&str> =
        schema["properties"].as_object().into_iter().flat_map(Map::keys).map(String::as_str).collect();
    let field = |name: &&str| {
        let mut field = of(&schema["properties"][*name]);
        field["name"] = json!(name);
        if required.contains(name) {
            field["required"] = json!(true);
        }
        field
    };
    required.union(&described).map(field).collect()
}

/// Splits `^[…]{m,n}$` into `^[…]*$` and its bounds, because PostgreSQL is slow at bounded repetitions.
fn without_length(pattern: Hir) -> (Hir, Option<(u32, Option<u32>)>) {
    if let HirKind::Concat(parts) = pattern.kind()
        && let [start, middle, end] = parts.as_slice()
        && let (HirKind::Look(Look::Start), HirKind::Repetition(repeated), HirKind::Look(Look::End)) =
            (start.kind(), middle.kind(), end.kind())
        && matches!(repeated.sub.kind(), HirKind::Class(_))
    {
        let any_length = Hir::repetition(regex_syntax::hir::Repetition { min: 0, max: None, ..repeated.clone() });
        return (Hir::concat(vec![start.clone(), any_length, end.clone()]), Some((repeated.min, repeated.max)));
    }
    (pattern, None)
}

/// Estimates the size of the automaton, in which each repetition is unrolled.
fn states(pattern: &Hir) -> u32 {
    let inner = pattern.kind().subs().iter().map(states).fold(1, u32::saturating_add);
    match pattern.kind() {
        HirKind::Repetition(it) => inner.saturating_mul(it.max.unwrap_or(it.min).clamp(1, REPEAT_MAX)),
        _ => inner,
    }
}

/// Writes a pattern in PostgreSQL's dialect. Characters beyond ASCII are not told apart, so it holds in any encoding.
fn expression(pattern: &Hir) -> String {
    let joined = |parts: &[Hir], by: &str| parts.iter().map(expression).collect::<Vec<_>>().join(by);
    match pattern.kind() {
        HirKind::Look(Look::Start) => "^".to_owned(),
        HirKind::Look(Look::End) => "$".to_owned(),
        HirKind::Empty | HirKind::Look(_) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).chars().map(character).collect(),
        HirKind::Class(Class::Unicode(members)) => class(members),
        HirKind::Class(Class::Bytes(_)) => ".".to_owned(),
        HirKind::Repetition(it) => {
            let most = it.max.filter(|most| *most <= REPEAT_MAX).map(|most| most.to_string()).unwrap_or_default();
            format!("(?:{}){{{},{most}}}", expression(&it.sub), it.min.min(REPEAT_MAX))
        }
        HirKind::Capture(capture) => expression(&capture.sub),
        HirKind::Concat(parts) => joined(parts, ""),
        HirKind::Alternation(branches) => format!("(?:{})", joined(branches, "|")),
    }
}

fn character(letter: char) -> String {
    match letter {
        _ if letter.is_ascii_alphanumeric() => letter.into(),
        _ if letter.is_ascii() => format!("\\u{:04x}", u32::from(letter)),
        _ => "[^\\u0001-\\u007f]".to_owned(),
    }
}

fn class(members: &ClassUnicode) -> String {
    let mut listed = members.clone();
    let is_negated = members.iter().any(|range| !range.end().is_ascii());
    if is_negated {
        listed.negate();
    }
    let ascii = listed.iter().filter(|range| range.start().is_ascii());
    let ranges = ascii.map(|range| [character(range.start()), character(range.end().min('\x7f'))].join("-"));
    match ranges.collect::<String>() {
        ranges if ranges.is_empty() => ".".to_owned(),
        ranges if is_negated => format!("[^{ranges}]"),
        ranges => format!("[{ranges}]"),
    }
}
