//! Optional fields in an event's schema: present with their type or absent, never null.

use serde_json::Value;

/// Removes null from the types of optional fields, at every level.
///
/// Schema generators write "optional" as "or null", as for Rust's `Option`. Publishers omit unknown values and
/// consumers treat null as absent, so null carries no meaning. Left in, it would be a second type that the schema rules
/// do not expect.
pub fn never_null(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    let required = keywords.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    for (name, field) in keywords.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        if !required.iter().any(|one| one == name) {
            drop_null(field);
        }
        never_null(field);
    }
    for keyword in ["items", "prefixItems", "additionalProperties", "anyOf", "oneOf", "allOf"] {
        match keywords.get_mut(keyword) {
            Some(Value::Array(members)) => members.iter_mut().for_each(never_null),
            Some(inner) => never_null(inner),
            None => {}
        }
    }
}

fn drop_null(field: &mut Value) {
    let Some(keywords) = field.as_object_mut() else { return };
    if keywords.get("default").is_some_and(Value::is_null) {
        keywords.remove("default");
    }
    if let Some(types) = keywords.get_mut("type") {
        drop_alternative(types, |one| one == "null");
    }
    if let Some(Value::Array(codes)) = keywords.get_mut("enum") {
        codes.retain(|code| !code.is_null());
    }
    if let Some(branches) = keywords.get_mut("anyOf") {
        drop_alternative(branches, |branch| branch["type"] == "null");
    }
    // Merge the one remaining branch into the field's schema. The field's own keywords take precedence over those of its type.
    if keywords.get("anyOf").is_some_and(Value::is_object)
        && let Some(Value::Object(only)) = keywords.remove("anyOf")
    {
        for (name, value) in only {
            keywords.entry(name).or_insert(value);
        }
    }
}

/// Removes null from a list of alternatives. If one alternative remains, it replaces the list.
fn drop_alternative(alternatives: &mut Value, is_null: fn(&Value) -> bool) {
    let Some(list) = alternatives.as_array_mut() else { return };
    let before = list.len();
    list.retain(|one| !is_null(one));
    if list.len() == 1 && before == 2 {
        let only = list.remove(0);
        *alternatives = only;
    }
}
