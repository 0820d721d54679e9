//! Checks the personal fields that a saga or an operation lists against the JSON names of its type's fields.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::reflection;

/// The names of the fields of `T` at any depth; `None` if it may have others, as a map or a `Value` does.
pub(super) fn of<T: DeserializeOwned>() -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let schema = reflection::schema::<T>(&Value::Null);
    let mut pending = vec![&schema];
    while let Some(schema) = pending.pop() {
        let keywords = schema.as_object()?;
        if keywords.is_empty() || keywords.contains_key("additionalProperties") || keywords.contains_key("prefixItems")
        {
            return None;
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            names.insert(name.clone());
            pending.push(field);
        }
        pending.extend(schema["anyOf"].as_array().into_iter().flatten().chain(schema.get("items")));
    }
    Some(names)
}

/// The message for the first of `personal` that is none of `fields`.
pub(super) fn mistake(
    owner: &str,
    personal: &[&str],
    fields: impl FnOnce() -> Option<BTreeSet<String>>,
) -> Option<String> {
    personal.first()?;
    let fields = fields()?;
    let name = personal.iter().find(|name| !fields.contains(**name))?;
    let known: Vec<String> = fields.into_iter().collect();
    Some(format!("{owner} lists `{name}` as personal, and has no such field: use one of {}", known.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Trip {
        trip_id: uuid::Uuid,
        guests: Vec<Option<Guest>>,
    }

    #[derive(Serialize, Deserialize)]
    enum Guest {
        Unknown,
        Adult { passport: String },
    }

    #[test]
    fn a_personal_name_is_checked_at_any_depth_unless_the_type_is_open() {
        assert_eq!(mistake("it", &["passport", "tripId"], of::<Trip>), None);
        let expected =
            "it lists `pasport` as personal, and has no such field: use one of Adult, guests, passport, tripId";
        assert_eq!(mistake("it", &["pasport"], of::<Trip>).as_deref(), Some(expected));
        assert_eq!(mistake("it", &["pasport"], of::<Vec<serde_json::Value>>), None);
        assert_eq!(mistake("it", &["pasport"], of::<std::collections::BTreeMap<String, Trip>>), None);
    }
}
