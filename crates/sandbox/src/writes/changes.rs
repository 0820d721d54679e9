//! Reduces the writes of a step to its effect on each row. No I/O.

use std::collections::HashMap;

use capture::secrets::{Secrets, redact};
use capture::state;
use capture::writes::{Effect, WrittenRow};
use envelope::json::Json;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::tables::Table;

/// A row as text, before and after. None where it does not exist.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change<'a> {
    pub(super) before: Option<&'a str>,
    pub(super) after: Option<&'a str>,
}

/// Joins the writes to each row of one table, so that it does not matter how many statements a handler needs.
pub(super) fn net<'a>(writes: impl Iterator<Item = (Option<&'a str>, Option<&'a str>)>) -> Vec<Change<'a>> {
    let mut changes: Vec<Change<'a>> = Vec::new();
    let mut by_result: HashMap<&str, Vec<usize>> = HashMap::new();
    for (before, after) in writes {
        let earlier = before.and_then(|row| by_result.get_mut(row)?.pop());
        let index = earlier.unwrap_or(changes.len());
        match changes.get_mut(index) {
            Some(change) => change.after = after,
            None => changes.push(Change { before, after }),
        }
        if let Some(row) = after {
            by_result.entry(row).or_default().push(index);
        }
    }
    changes.retain(|change| change.before != change.after);
    changes
}

/// Of a row that was there before, only its key and its new values are kept. None if no column that counts has changed.
pub(super) fn written_row(
    table: &Table,
    (event, handler): (Uuid, &str),
    before: Option<&Json>,
    after: Option<&Json>,
) -> Option<WrittenRow> {
    let mut key = Map::new();
    let mut values = Map::new();
    let mut former = Map::new();
    for column in table.columns.iter() {
        let name = &column.name;
        let [old, new] = [before, after].map(|row| Some(state::from_json(row?.get(name)?)));
        match (old, new) {
            (Some(old), Some(new)) if old != new => {
                values.insert(name.clone(), changed_part(&old, new));
                former.insert(name.clone(), old);
            }
            (None, Some(new)) => drop(values.insert(name.clone(), new)),
            (Some(old), _) if column.is_key || !table.has_key() => drop(key.insert(name.clone(), old)),
            _ => {}
        }
    }
    let was = match (before, after) {
        (None, _) => Effect::Inserted,
        (_, None) => Effect::Deleted,
        _ if values.is_empty() => return None,
        _ => Effect::Changed,
    };
    let [key, values] = [key, values].map(without_secrets);
    Some(WrittenRow { event, handler: handler.to_owned(), table: table.name.clone(), was, key, values, former })
}

/// Of a JSON document, the fields that differ. One that was removed becomes null.
fn changed_part(old: &Value, new: Value) -> Value {
    let (Value::Object(old), Value::Object(fields)) = (old, &new) else { return new };
    let removed = old.keys().filter(|name| !fields.contains_key(*name)).map(|name| (name.clone(), Value::Null));
    let changed = fields.iter().filter(|(name, value)| old.get(*name) != Some(*value));
    let part = |name: &String, value: &Value| changed_part(old.get(name).unwrap_or(&Value::Null), value.clone());
    changed.map(|(name, value)| (name.clone(), part(name, value))).chain(removed).collect()
}

fn without_secrets(columns: Map<String, Value>) -> Map<String, Value> {
    let mut row = Value::Object(columns);
    redact(&mut row, &|name| Secrets::default().is_secret(name));
    if let Value::Object(columns) = row { columns } else { Map::new() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_writes_to_one_row_are_joined_and_those_that_cancel_out_are_dropped() {
        let row = |text: &'static str| Some(text).filter(|it| !it.is_empty());
        let writes =
            [("", "a1"), ("b1", "b2"), ("a1", "a2"), ("b2", "b1"), ("", "c"), ("c", ""), ("d1", "d2"), ("d2", "")];
        let changes = net(writes.into_iter().map(|(before, after)| (row(before), row(after))));
        assert_eq!(changes, [Change { before: None, after: row("a2") }, Change { before: row("d1"), after: None }]);
    }

    #[test]
    fn a_changed_document_keeps_none_of_its_other_fields() {
        let old = json!({ "mail": "ann@example.org", "card": { "points": 1, "name": "Ann" }, "trial": true });
        let new = json!({ "mail": "ann@example.org", "card": { "points": 2, "name": "Ann" } });
        assert_eq!(changed_part(&old, new), json!({ "card": { "points": 2 }, "trial": null }));
    }
}
