//! Overrides the fields of a sample. A schema allows unknown fields, so a misspelt one has to be refused here. No I/O.

use cli_base::names;
use envelope::json::Json;
use scaffold::sync::sample;
use serde_json::Value;

pub(super) fn set(target: &mut Json, schema: &Value, path: &[String], value: &Json) -> Result<(), String> {
    if let Some((name, rest)) = path.split_first() {
        let (child, schema) = child(target, schema, name)?;
        return set(child, schema, rest, value);
    }
    match value {
        Json::Object(fields) if schema["properties"].is_object() => {
            for (name, value) in fields {
                set(target, schema, std::slice::from_ref(name), value)?;
            }
        }
        Json::Array(items) if schema["items"].is_object() => {
            *target = Json::Array(Vec::new());
            for (index, item) in items.iter().enumerate() {
                set(target, schema, &[index.to_string()], item)?;
            }
        }
        // A shell removes the quotes of `zip="10115"`.
        Json::Number(_) | Json::Bool(_) if schema["type"] == "string" => *target = Json::String(value.to_string()),
        _ => target.clone_from(value),
    }
    Ok(())
}

/// A field or an item, with its schema. An optional field, or the next item, is first made from that schema.
fn child<'j, 's>(parent: &'j mut Json, schema: &'s Value, name: &str) -> Result<(&'j mut Json, &'s Value), String> {
    match parent {
        Json::Array(items) => {
            let count = items.len();
            let index = name.parse::<usize>().ok().filter(|index| *index <= count);
            let index = index.ok_or_else(|| format!("the list has no item `{name}`: use 0 to {count}"))?;
            if index == count {
                items.push(Json::from(&sample::of(&schema["items"])));
            }
            Ok((&mut items[index], &schema["items"]))
        }
        Json::Object(fields) => {
            let schema = field_schema(schema, name)?;
            let index = fields.iter().position(|(field, _)| field == name).unwrap_or(fields.len());
            if index == fields.len() {
                fields.push((name.to_owned(), Json::from(&sample::of(schema))));
            }
            Ok((&mut fields[index].1, schema))
        }
        other => Err(format!("the value {other} has no field `{name}`")),
    }
}

fn field_schema<'s>(object: &'s Value, name: &str) -> Result<&'s Value, String> {
    let others = &object["additionalProperties"];
    let Some(known) = object["properties"].as_object() else { return Ok(others) };
    let schema = known.get(name).or(others.is_object().then_some(others));
    schema.ok_or_else(|| format!("it has no field `{name}`: {}", names::advice(name, known.keys().map(String::as_str))))
}
