//! Generates a Rust type from the schema of an event that has no type in this project, and adds later fields to it.

use std::collections::BTreeSet;

use envelope::EventType;
use heck::ToUpperCamelCase;
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use serde_json::Value;

use super::name;
use crate::sync::types::unique;

const DERIVES: &str = "Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema";
/// Begins a generated module, and is followed by its event's type.
const HEAD: &str = "//! What this project reads of `";

/// The structs that are added to a module.
#[derive(Default)]
struct Structs {
    names: BTreeSet<String>,
    code: Vec<String>,
}

/// The module with the type `camel`, and a struct for each object inside it.
pub(super) fn module(event_type: &EventType, camel: &str, schema: &Value) -> String {
    let EventType { domain, name, major } = event_type;
    let key = ident(schema, schema["x-event"]["key"].as_str().unwrap_or_default());
    let attributes = format!(
        "#[derive({DERIVES}, Event)]\n#[event(domain = \"{domain}\", name = \"{name}\", major = {major}, key = {key})]"
    );
    let mut structs = Structs::default();
    structs.add(camel, &attributes, schema);
    structs.code.reverse();
    format!(
        "{HEAD}{event_type}`.\n//! Keep only the fields that you use: its publisher is held to these.\n\n\
         use sagamesh_contracts::Event;\nuse schemars::JsonSchema;\nuse serde::{{Deserialize, Serialize}};\n\n{}",
        structs.code.join("\n")
    )
}

/// The event for which a module was generated.
pub(super) fn event_type(module: &str) -> Option<EventType> {
    module.split_once(HEAD)?.1.split('`').next()?.parse().ok()
}

/// A generated module, which its team may have edited, with the fields that `schema` has and `base` lacks.
pub(super) fn extended(module: &str, base: &Value, schema: &Value) -> String {
    let existing = structs_in(module);
    let mut structs = Structs { names: existing.iter().map(|(name, _)| name.clone()).collect(), code: Vec::new() };
    let mut text = module.to_owned();
    let attribute = module.find("\n#[event(").unwrap_or_default();
    if let Some((event, _)) = existing.iter().find(|(_, body)| body.span().byte_range().start > attribute) {
        structs.extend(&mut text, event, base, schema);
    }
    structs.code.iter().rev().fold(text, |text, code| text + "\n" + code)
}

impl Structs {
    /// Returns the name that the struct has got.
    fn add(&mut self, camel: &str, attributes: &str, schema: &Value) -> String {
        let camel = unique(camel.to_owned(), &mut self.names);
        let fields: String = field_names(schema).filter_map(|name| self.field(&camel, schema, name)).collect();
        self.code.push(format!("{}{attributes}\npub struct {camel} {{\n{fields}}}\n", comment(schema, "")));
        camel
    }

    /// A reader ignores fields that it does not declare, so one without a plain Rust type is left out.
    fn field(&mut self, camel: &str, object: &Value, json_name: &str) -> Option<String> {
        let shape = &object["properties"][json_name];
        let mut kind = self.rust_type(&inner_name(camel, json_name), shape)?;
        let mut code = comment(shape, "    ");
        if object["required"].as_array().is_none_or(|names| names.iter().all(|name| name != json_name)) {
            code.push_str("    #[serde(skip_serializing_if = \"Option::is_none\")]\n");
            kind = format!("Option<{kind}>");
        }
        Some(format!("{code}    {},\n", name::declaration(&ident(object, json_name), json_name, &kind)))
    }

    fn rust_type(&mut self, camel: &str, shape: &Value) -> Option<String> {
        let fields: Vec<&str> = field_names(shape).collect();
        let first = &shape["anyOf"][0]["type"];
        let is_of_one_type = shape["anyOf"].as_array().is_some_and(|all| all.iter().all(|it| it["type"] == *first));
        let kind = match shape["type"].as_str().or(first.as_str().filter(|_| is_of_one_type))? {
            // With `prefixItems`, `items` applies to the later items only.
            "array" if shape["prefixItems"].is_array() => return None,
            "string" if shape["format"] == "uuid" => "uuid::Uuid",
            "string" => "String",
            "integer" => "i64",
            "number" => "f64",
            "boolean" => "bool",
            "array" => return self.rust_type(camel, &shape["items"]).map(|item| format!("Vec<{item}>")),
            "object" if fields == ["currency", "minor", "scale"] => "sagamesh_contracts::Money",
            "object" if !fields.is_empty() => return Some(self.add(camel, &format!("#[derive({DERIVES})]"), shape)),
            _ => return None,
        };
        Some(kind.to_owned())
    }

    /// Adds the new fields to the struct `camel` in `text`, and to the structs inside it.
    fn extend(&mut self, text: &mut String, camel: &str, base: &Value, schema: &Value) {
        if let Some(items) = schema.get("items") {
            self.extend(text, camel, &base["items"], items);
        }
        for json_name in field_names(schema) {
            if let Some(known) = base["properties"].get(json_name) {
                self.extend(text, &inner_name(camel, json_name), known, &schema["properties"][json_name]);
            } else if let Some((_, body)) = structs_in(text).into_iter().find(|(name, _)| name == camel)
                && !has_field(&body, &ident(schema, json_name), json_name)
                && let Some(field) = self.field(camel, schema, json_name)
            {
                text.insert_str(body.span_close().byte_range().start, &field);
                if let Some(last) = body.stream().into_iter().last().filter(|last| last.to_string() != ",") {
                    text.insert(last.span().byte_range().end, ',');
                }
            }
        }
    }
}

/// The name and the body of each struct of a module.
fn structs_in(module: &str) -> Vec<(String, Group)> {
    let tokens = Vec::from_iter(module.parse::<TokenStream>().unwrap_or_default());
    let declared = |window: &[TokenTree]| match window {
        [TokenTree::Ident(keyword), TokenTree::Ident(name), TokenTree::Group(body)]
            if keyword == "struct" && body.delimiter() == Delimiter::Brace =>
        {
            Some((name.to_string(), body.clone()))
        }
        _ => None,
    };
    tokens.windows(3).filter_map(declared).collect()
}

fn has_field(body: &Group, ident: &str, json_name: &str) -> bool {
    let code = format!(" {}", body.stream());
    code.contains(&format!(" {ident} : ")) || code.contains(&format!("rename = {json_name:?}"))
}

fn field_names(object: &Value) -> impl Iterator<Item = &str> {
    object["properties"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

/// The identifier of a field. Of those that Rust spells alike, such as `a-b` and `aB`, all but the first get underscores. The key
/// counts as the first, because a generated saga names it.
fn ident(object: &Value, json_name: &str) -> String {
    let key = object["x-event"]["key"].as_str();
    let ordered = key.into_iter().chain(field_names(object).filter(|name| Some(*name) != key));
    let mut taken = BTreeSet::new();
    for earlier in ordered.take_while(|name| *name != json_name) {
        unique(name::ident(earlier), &mut taken);
    }
    unique(name::ident(json_name), &mut taken)
}

/// The name of the struct for an object in a field.
fn inner_name(camel: &str, json_name: &str) -> String {
    let inner: String = json_name.to_upper_camel_case().chars().filter(char::is_ascii).collect();
    format!("{camel}{}", if inner.is_empty() { "Field" } else { &inner })
}

/// The description on one line, because `cargo test` would run a code block in it. The compiler refuses marks of text direction.
fn comment(schema: &Value, indent: &str) -> String {
    let is_gap = |it: char| {
        it.is_whitespace() || it.is_control() || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let words = schema["description"].as_str().unwrap_or_default().split(is_gap).filter(|word| !word.is_empty());
    let line = Vec::from_iter(words).join(" ").replace("```", r"\`\`\`").replace("~~~", r"\~\~\~");
    if line.is_empty() { line } else { format!("{indent}/// {line}\n") }
}
