//! Makes up schemas, edits of them, and the bodies that they allow.

use fastrand::Rng;
use serde_json::{Map, Value, json};

/// The largest integer of a schema that `sync` takes.
const SAFE: i64 = (1 << 53) - 1;
const FORMATS: [(&str, &str); 4] = [
    ("uuid", "0198c2f0-0000-7000-8000-000000000001"),
    ("date", "2027-03-01"),
    ("date-time", "2027-03-01T12:30:00Z"),
    ("email", "ada@example.org"),
];
const CODES: [&str; 4] = ["air", "sea", "rail", "road"];

/// The schema of an event whose key is `id`.
pub(super) fn event(rng: &mut Rng) -> Value {
    let mut schema = object(rng, 2);
    add_field(&mut schema, "id", json!({ "type": "string", "format": "uuid" }), true);
    schema
}

fn object(rng: &mut Rng, depth: u8) -> Value {
    let mut schema = json!({ "type": "object", "properties": {}, "required": [] });
    for name in ["a", "b", "c"].into_iter().take(rng.usize(1..=3)) {
        add_field(&mut schema, name, any(rng, depth), rng.bool());
    }
    schema
}

fn any(rng: &mut Rng, depth: u8) -> Value {
    let codes = json!({ "type": "string", "enum": CODES[..rng.usize(2..=3)] });
    match rng.u8(..if depth == 0 { 6 } else { 12 }) {
        0 => json!({ "type": "string", "maxLength": rng.u8(1..40) }),
        1 => json!({ "type": "string", "format": rng.choice(FORMATS).unwrap().0 }),
        2 => json!({ "type": "integer", "minimum": rng.i8(..=0), "maximum": rng.u8(..) }),
        3 => json!({ "type": "boolean" }),
        4 => codes,
        5 => json!({ "anyOf": [codes, { "type": "string" }] }),
        6 => json!({ "type": "array", "items": any(rng, depth - 1) }),
        7 => json!({ "type": "object", "additionalProperties": any(rng, depth - 1) }),
        8 => json!({ "type": "array", "prefixItems": [any(rng, 0), any(rng, 0)], "minItems": 2, "maxItems": 2 }),
        9 => json!({ "anyOf": [any(rng, 0), object(rng, depth - 1)] }),
        10 => {
            let variant = |kind| {
                let mut variant = object(rng, depth - 1);
                add_field(&mut variant, "kind", json!({ "type": "string", "const": kind }), true);
                variant
            };
            json!({ "oneOf": (["card", "bank"].map(variant)) })
        }
        _ => object(rng, depth - 1),
    }
}

fn add_field(object: &mut Value, name: &str, field: Value, is_required: bool) {
    object["properties"][name] = field;
    if is_required {
        let required = object["required"].as_array().into_iter().flatten().cloned();
        object["required"] = required.chain([json!(name)]).collect();
    }
}

/// Changes a schema so that each revision reads the other.
pub(super) fn edit_harmlessly(rng: &mut Rng, schema: &mut Value) {
    let node = some_part(rng, schema);
    let is_open_set = node["anyOf"][0]["enum"].is_array() && node["anyOf"][1] == json!({ "type": "string" });
    if is_open_set {
        node["anyOf"][0]["enum"].as_array_mut().unwrap().push(json!(new_name(rng)));
    } else if node["properties"].is_object() && rng.bool() {
        add_field(node, &new_name(rng), any(rng, 1), false);
    } else if let Some(list) = ["enum", "oneOf", "required"].into_iter().find(|keyword| node[keyword].is_array()) {
        node[list].as_array_mut().unwrap().reverse();
    } else if rng.bool() {
        node["deprecated"] = json!(true);
    } else {
        node["description"] = json!("Other words.");
    }
}

/// Changes a part of a schema in a way that may break a reader.
pub(super) fn edit(rng: &mut Rng, schema: &mut Value) {
    let before = schema.clone();
    while *schema == before {
        let node = some_part(rng, schema);
        let kind = node["type"].as_str().unwrap_or_default().to_owned();
        let fields = node["properties"].as_object().into_iter().flat_map(Map::keys);
        let field = rng.choice(Vec::from_iter(fields.filter(|name| !["id", "kind"].contains(&name.as_str())).cloned()));
        match (kind.as_str(), rng.u8(..4), field) {
            (_, choice, Some(field)) => edit_field(rng, node, &field, choice),
            (_, 0, _) if node["enum"].is_array() => drop(node["enum"].as_array_mut().unwrap().splice(1.., [])),
            (_, _, _) if node["enum"].is_array() => node["enum"].as_array_mut().unwrap().push(json!(new_name(rng))),
            ("string", 0, _) => *node = json!({ "type": "string", "maxLength": 40 }),
            ("string", _, _) => *node = json!({ "type": "string", "format": rng.choice(FORMATS).unwrap().0 }),
            ("integer", 0, _) => node["minimum"] = json!(rng.choice([-SAFE, -1, 0]).unwrap()),
            ("integer", _, _) => node["maximum"] = json!(rng.choice([1, 256, SAFE]).unwrap()),
            _ if node["properties"].is_object() => add_field(node, &new_name(rng), any(rng, 0), true),
            _ => {}
        }
    }
}

fn edit_field(rng: &mut Rng, object: &mut Value, name: &str, choice: u8) {
    let mut required = object["required"].as_array().cloned().unwrap_or_default();
    let was_required = required.extract_if(.., |it| it == name).count() > 0;
    object["required"] = required.into();
    let field = object["properties"].as_object_mut().unwrap().remove(name).unwrap();
    match choice {
        0 => {}
        1 => add_field(object, name, field, !was_required),
        2 => add_field(object, name, any(rng, 1), was_required),
        _ => {
            add_field(object, name, field, was_required);
            add_field(object, &new_name(rng), any(rng, 0), true);
        }
    }
}

fn new_name(rng: &mut Rng) -> String {
    format!("new_{}", rng.u32(..))
}

/// Any schema inside this one, but the key and the tag of a union.
fn some_part<'a>(rng: &mut Rng, schema: &'a mut Value) -> &'a mut Value {
    fn list(schema: &Value, pointer: String, all: &mut Vec<String>) {
        let fields = schema["properties"].as_object().into_iter().flat_map(Map::keys);
        let fields =
            fields.filter(|name| !["id", "kind"].contains(&name.as_str())).map(|name| format!("/properties/{name}"));
        let members =
            ["anyOf", "oneOf", "prefixItems"].map(|keyword| [0, 1].map(|index| format!("/{keyword}/{index}")));
        for step in fields.chain(members.concat()).chain(["/items", "/additionalProperties"].map(str::to_owned)) {
            if let Some(inner) = schema.pointer(&step).filter(|inner| inner.is_object()) {
                list(inner, format!("{pointer}{step}"), all);
            }
        }
        all.push(pointer);
    }
    let mut all = Vec::new();
    list(schema, String::new(), &mut all);
    schema.pointer_mut(&rng.choice(all).unwrap()).unwrap()
}

/// A value that a schema allows. Its numbers are at their bounds.
pub(super) fn body(rng: &mut Rng, schema: &Value) -> Value {
    let list = |keyword: &str| schema[keyword].as_array();
    if let Some(branches) = list("anyOf").or(list("oneOf")) {
        let branch = rng.choice(branches).unwrap();
        return body(rng, branch);
    }
    if let Some(code) = list("enum").and_then(|codes| rng.choice(codes)).or(schema.get("const")) {
        return code.clone();
    }
    if let Some(items) = list("prefixItems") {
        return items.iter().map(|item| body(rng, item)).collect();
    }
    match schema["type"].as_str().unwrap() {
        "boolean" => json!(rng.bool()),
        "integer" => schema[if rng.bool() { "minimum" } else { "maximum" }].clone(),
        "string" => {
            json!(FORMATS.into_iter().find(|(name, _)| schema["format"] == *name).map_or("x", |(_, text)| text))
        }
        "array" => json!([body(rng, &schema["items"])]),
        _ if schema["additionalProperties"].is_object() => json!({ "key": body(rng, &schema["additionalProperties"]) }),
        _ => {
            let mut fields = Map::new();
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                if list("required").is_some_and(|names| names.contains(&json!(name))) || rng.u8(..4) > 0 {
                    fields.insert(name.clone(), body(rng, field));
                }
            }
            fields.into()
        }
    }
}
