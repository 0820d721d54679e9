//! Generates a Rust type from the schema of an event that has no type in this project.

use std::fmt::Write;

use envelope::EventType;
use heck::ToUpperCamelCase;
use serde_json::Value;

use super::name;

const DERIVES: &str = "Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema";

/// The module with the type `camel`, and a struct for each object inside it.
pub(super) fn module(event_type: &EventType, camel: &str, schema: &Value) -> String {
    let EventType { domain, name, major } = event_type;
    let (key, _) = name::field(schema["x-event"]["key"].as_str().unwrap_or_default(), "");
    let attributes = format!(
        "#[derive({DERIVES}, Event)]\n#[event(domain = \"{domain}\", name = \"{name}\", major = {major}, key = {key})]"
    );
    let mut structs = Vec::new();
    add_struct(&mut structs, camel, &attributes, schema);
    structs.reverse();
    format!(
        "//! What this project reads of `{event_type}`.\n//! Keep only the fields that you use: its publisher is held to these.\n\n\
         use contracts::Event;\nuse schemars::JsonSchema;\nuse serde::{{Deserialize, Serialize}};\n\n{}",
        structs.join("\n")
    )
}

fn add_struct(structs: &mut Vec<String>, camel: &str, attributes: &str, schema: &Value) {
    let mut code = format!("{}{attributes}\npub struct {camel} {{\n", comment(schema, ""));
    for (json_name, shape) in schema["properties"].as_object().into_iter().flatten() {
        let inner: String = json_name.to_upper_camel_case().chars().filter(char::is_ascii).collect();
        // A reader ignores fields that it does not declare, so one without a plain Rust type is left out.
        let Some(kind) = rust_type(structs, &format!("{camel}{inner}"), shape) else { continue };
        code.push_str(&comment(shape, "    "));
        let required = schema["required"].as_array().is_some_and(|names| names.iter().any(|name| name == json_name));
        let kind = if required {
            kind
        } else {
            code.push_str("    #[serde(skip_serializing_if = \"Option::is_none\")]\n");
            format!("Option<{kind}>")
        };
        let _ = writeln!(code, "    {},", name::field(json_name, &kind).1);
    }
    structs.push(code + "}\n");
}

fn comment(schema: &Value, indent: &str) -> String {
    let lines = schema["description"].as_str().unwrap_or_default().split(['\r', '\n']);
    lines.filter(|line| !line.is_empty()).map(|line| format!("{indent}/// {line}\n")).collect()
}

fn rust_type(structs: &mut Vec<String>, camel: &str, shape: &Value) -> Option<String> {
    let fields: Vec<&str> = shape["properties"].as_object().into_iter().flatten().map(|(name, _)| &**name).collect();
    let kind = match shape["type"].as_str().or_else(|| shape["anyOf"][0]["type"].as_str())? {
        "string" if shape["format"] == "uuid" => "uuid::Uuid",
        "string" => "String",
        "integer" => "i64",
        "number" => "f64",
        "boolean" => "bool",
        "array" => return rust_type(structs, camel, &shape["items"]).map(|item| format!("Vec<{item}>")),
        "object" if fields == ["currency", "minor", "scale"] => "contracts::Money",
        "object" if !fields.is_empty() => {
            add_struct(structs, camel, &format!("#[derive({DERIVES})]"), shape);
            camel
        }
        _ => return None,
    };
    Some(kind.to_owned())
}
