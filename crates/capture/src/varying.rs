//! The parts of an event that differ from run to run: the values of some fields, and the order of some lists.
//!
//! A part is named by its event's type and its path, in which the items of a list share one name, as in `shop.packed.v1 data.lines[].id`.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;

/// Follows the name of a list whose items are compared without their order.
const IN_ANY_ORDER: &str = " in any order";

/// Whether a value holds no further ones, and is not null.
pub(crate) fn is_plain(json: &Json) -> bool {
    matches!(json, Json::Bool(_) | Json::Number(_) | Json::String(_))
}

/// Compares the bodies that two runs have given one event, and adds their varying parts to `varying`. `name` is that of the body.
pub(crate) fn learn(name: &str, one: &Json, other: &Json, varying: &mut BTreeSet<String>) {
    let [one_values, other_values] = [one, other].map(|body| {
        let mut values = BTreeMap::new();
        add_values(name, body, &mut values);
        values.values_mut().for_each(|values| values.sort_unstable());
        values
    });
    for (name, values) in one_values {
        if other_values.get(&name).is_some_and(|others| others.len() == values.len() && *others != values) {
            varying.insert(name);
        }
    }
    learn_orders(name, one, other, varying);
}

fn add_values(name: &str, json: &Json, values: &mut BTreeMap<String, Vec<String>>) {
    match json {
        Json::Object(fields) => {
            fields.iter().for_each(|(field, it)| add_values(&format!("{name}.{field}"), it, values));
        }
        Json::Array(items) => items.iter().for_each(|item| add_values(&format!("{name}[]"), item, values)),
        Json::Null => {}
        plain => values.entry(name.to_owned()).or_default().push(plain.to_string()),
    }
}

fn learn_orders(name: &str, one: &Json, other: &Json, varying: &mut BTreeSet<String>) {
    if let (Json::Array(one), Json::Array(other)) = (one, other) {
        let item = format!("{name}[]");
        let [one, other] = [one, other].map(|items| by_content(&item, items, varying));
        if one.iter().zip(&other).any(|(one, other)| one.position != other.position) {
            varying.insert(format!("{name}{IN_ANY_ORDER}"));
        }
        one.iter().zip(&other).for_each(|(one, other)| learn_orders(&item, one.value, other.value, varying));
    }
    for (field, value) in one.fields() {
        learn_orders(&format!("{name}.{field}"), value, other.get(field).unwrap_or(&Json::Null), varying);
    }
}

/// A value in which each list of a varying order is sorted.
pub(crate) fn sorted(name: &str, json: &Json, varying: &BTreeSet<String>) -> Json {
    match json {
        Json::Object(fields) => {
            let field =
                |(field, value): &(String, Json)| (field.clone(), sorted(&format!("{name}.{field}"), value, varying));
            Json::Object(fields.iter().map(field).collect())
        }
        Json::Array(items) => {
            let item = format!("{name}[]");
            let ordered = match varying.contains(&format!("{name}{IN_ANY_ORDER}")) {
                true => by_content(&item, items, varying).into_iter().map(|it| it.value).collect(),
                false => Vec::from_iter(items),
            };
            Json::Array(ordered.into_iter().map(|value| sorted(&item, value, varying)).collect())
        }
        other => other.clone(),
    }
}

struct Item<'a> {
    position: usize,
    value: &'a Json,
}

/// Sorts the items of a list by what stays the same in every run.
fn by_content<'a>(name: &str, items: &'a [Json], varying: &BTreeSet<String>) -> Vec<Item<'a>> {
    let mut items = Vec::from_iter(items.iter().enumerate().map(|(position, value)| Item { position, value }));
    items.sort_by_cached_key(|item| {
        let mut values = BTreeMap::new();
        add_values(name, item.value, &mut values);
        values.retain(|name, _| !varying.contains(name));
        values.values_mut().for_each(|values| values.sort_unstable());
        values
    });
    items
}
