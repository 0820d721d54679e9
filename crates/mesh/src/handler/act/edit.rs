//! Applies an operator's edits to a saga's state, and decides what of them may stand in the stream. No I/O.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use envelope::ids;
use envelope::json::Json;
use protocol::act::{Change, Edit, Found, NewValue};
use uuid::Uuid;

use crate::handler::saga::table::Row;

/// The longest value in a record. A state may be twice as large as an event.
const VALUE_BYTES_MAX: usize = 4_096;

/// Returns the edited state.
pub(crate) fn apply(state: &str, edits: &[Edit]) -> anyhow::Result<String> {
    let mut state = Json::parse(state.as_bytes())?;
    for edit in edits {
        apply_one(&mut state, edit).with_context(|| format!("`{}` cannot be changed", edit.path.join(".")))?;
    }
    ensure!(state != Json::Null, "a saga's state cannot be null");
    Ok(state.to_string())
}

fn apply_one(state: &mut Json, Edit { path, value }: &Edit) -> anyhow::Result<()> {
    let value = value.as_ref().map(|text| Json::parse(text.as_bytes())).transpose().context("its value is no JSON")?;
    let Some((last, parents)) = path.split_last() else {
        *state = value.context("the whole state cannot be removed")?;
        return Ok(());
    };
    let mut parent = state;
    for name in parents {
        parent = child(parent, name).with_context(|| format!("the state has no `{name}` there"))?;
    }
    let position = position(parent, last);
    match (parent, position, value) {
        (Json::Object(fields), Some(at), Some(value)) => fields[at].1 = value,
        (Json::Object(fields), Some(at), None) => drop(fields.remove(at)),
        (Json::Object(fields), None, Some(value)) => fields.push((last.clone(), value)),
        (Json::Array(items), Some(at), Some(value)) => items[at] = value,
        (Json::Array(items), Some(at), None) => drop(items.remove(at)),
        (Json::Array(items), None, Some(value)) if *last == items.len().to_string() => items.push(value),
        _ => bail!("the state has no `{last}` there"),
    }
    Ok(())
}

/// The position of a field in an object, or of an item in a list.
fn position(parent: &Json, name: &str) -> Option<usize> {
    match parent {
        Json::Array(items) => name.parse().ok().filter(|at| *at < items.len()),
        _ => parent.fields().iter().rposition(|(field, _)| field == name),
    }
}

fn child<'a>(parent: &'a mut Json, name: &str) -> Option<&'a mut Json> {
    match parent {
        Json::Array(items) => items.get_mut(name.parse::<usize>().ok()?),
        _ => parent.get_mut(name),
    }
}

/// The form in which a record has an edit.
pub(crate) fn to_change(edit: &Edit, personal: &[&str]) -> Change {
    let first_personal = edit.path.iter().position(|name| personal.contains(&name.as_str()));
    // Below a personal field, the names may be personal too.
    let path = edit.path[..first_personal.map_or(edit.path.len(), |at| at + 1)].to_vec();
    let to = match &edit.value {
        None if path == edit.path => NewValue::Removed,
        Some(text) if first_personal.is_none() && text.len() <= VALUE_BYTES_MAX => match Json::parse(text.as_bytes()) {
            Ok(Json::String(text)) => NewValue::Text(text),
            Ok(value) if personal_in(&value, personal).is_empty() => NewValue::Json(value.to_string()),
            _ => NewValue::Withheld,
        },
        _ => NewValue::Withheld,
    };
    Change { path, to }
}

/// The edit that a record has; `None` if it lacks the value.
pub(crate) fn of_change(Change { path, to }: &Change) -> Option<Edit> {
    let value = match to {
        NewValue::Text(text) => Some(Json::String(text.clone()).to_string()),
        NewValue::Json(json) => Some(json.clone()),
        NewValue::Removed => None,
        NewValue::Withheld => return None,
    };
    Some(Edit { path: path.clone(), value })
}

/// Describes a state without revealing it.
pub(crate) fn describe(row: &Row, personal: &[&str]) -> Found {
    let state = row.state.as_ref().and_then(|json| Json::parse(json.as_bytes()).ok()).unwrap_or_default();
    Found {
        steps: row.steps,
        version: row.version,
        digest: format!("{:016x}", digest(&state, personal)),
        personal: personal_in(&state, personal).into_iter().map(str::to_owned).collect(),
    }
}

/// Whether `row` is the state that `found` describes.
pub(crate) fn is_found(row: &Row, found: &Found) -> bool {
    let personal: Vec<&str> = found.personal.iter().map(String::as_str).collect();
    describe(row, &personal) == *found
}

/// The outermost personal fields of a value, by name.
fn personal_in<'a>(value: &'a Json, personal: &[&str]) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    if let Json::Array(items) = value {
        names.extend(items.iter().flat_map(|item| personal_in(item, personal)));
    }
    for (name, field) in value.fields() {
        if personal.contains(&name.as_str()) {
            names.insert(name.as_str());
        } else {
            names.extend(personal_in(field, personal));
        }
    }
    names
}

/// Ignores the order of fields and items, because a hash map or a set is written in another order by each process.
/// Records store the result, so it must not change.
fn digest(value: &Json, personal: &[&str]) -> u64 {
    let hash = |kind: &str, text: &str| ids::derive_named(Uuid::nil(), kind, text).as_u64_pair().1;
    let of_field = |(name, field): &(String, Json)| hash("field", &format!("{} {name}", digest(field, personal)));
    match value {
        Json::Array(items) => {
            let sum = items.iter().map(|item| digest(item, personal)).fold(0, u64::wrapping_add);
            hash("list", &sum.to_string())
        }
        Json::Object(fields) => {
            let open = fields.iter().filter(|(name, _)| !personal.contains(&name.as_str()));
            hash("object", &open.map(of_field).fold(0, u64::wrapping_add).to_string())
        }
        _ => hash("value", &value.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: &str = r#"{"sum":1.10,"parts":[{"n":1},2],"guest":{"name":"Ann"}}"#;

    fn edit(path: &str, value: Option<&str>) -> Edit {
        Edit { path: path.split_terminator('.').map(str::to_owned).collect(), value: value.map(str::to_owned) }
    }

    #[test]
    fn an_edit_changes_one_value_and_leaves_the_others_as_they_were_written() {
        for (path, value, expected) in [
            ("sum", Some("2.50"), Ok(STATE.replace("1.10", "2.50"))),
            ("parts.0.n", Some("null"), Ok(STATE.replace(r#""n":1"#, r#""n":null"#))),
            ("parts.0", None, Ok(STATE.replace(r#"{"n":1},"#, ""))),
            ("parts.2", Some("3"), Ok(STATE.replace("2]", "2,3]"))),
            ("guest.age", Some("7"), Ok(STATE.replace(r#""Ann""#, r#""Ann","age":7"#))),
            ("sum", None, Ok(STATE.replace(r#""sum":1.10,"#, ""))),
            ("", Some("{}"), Ok("{}".to_owned())),
            ("", Some("null"), Err("a saga's state cannot be null")),
            ("", None, Err("`` cannot be changed: the whole state cannot be removed")),
            ("parts.3", Some("3"), Err("`parts.3` cannot be changed: the state has no `3` there")),
            ("host.name", Some("1"), Err("`host.name` cannot be changed: the state has no `host` there")),
            ("sum.cents", Some("1"), Err("`sum.cents` cannot be changed: the state has no `cents` there")),
            ("host", None, Err("`host` cannot be changed: the state has no `host` there")),
        ] {
            let edited = apply(STATE, &[edit(path, value)]).map_err(|error| format!("{error:#}"));
            assert_eq!(edited, expected.map_err(str::to_owned), "{path}");
        }
    }

    #[test]
    fn a_record_has_no_value_that_is_personal_or_has_a_personal_field() {
        let long = format!("\"{}\"", "a".repeat(VALUE_BYTES_MAX));
        for (path, value, recorded_path, to) in [
            ("status", Some(r#""paid""#), "status", NewValue::Text("paid".to_owned())),
            ("parts.0", Some(r#"{"n":1.10}"#), "parts.0", NewValue::Json(r#"{"n":1.10}"#.to_owned())),
            ("guest.name", None, "guest.name", NewValue::Removed),
            ("guest.name", Some(r#""Eve""#), "guest.name", NewValue::Withheld),
            ("name.Eve", Some("1"), "name", NewValue::Withheld),
            ("name.Eve", None, "name", NewValue::Withheld),
            ("parts", Some(r#"[{"guest":{"name":"Eve"}}]"#), "parts", NewValue::Withheld),
            ("status", Some(&long), "status", NewValue::Withheld),
        ] {
            let change = to_change(&edit(path, value), &["name"]);
            let repeated = (to != NewValue::Withheld).then(|| edit(path, value));
            assert_eq!(change, Change { path: edit(recorded_path, None).path, to }, "{path}");
            assert_eq!(of_change(&change), repeated, "{path}");
        }
    }

    #[test]
    fn a_state_is_recognised_by_its_steps_and_all_values_but_the_personal_ones() {
        let row = |json: &str, steps| Row { key: String::new(), state: Some(json.to_owned()), version: 1, steps };
        let found = describe(&row(STATE, 3), &["email", "name"]);
        assert_eq!(found.personal, ["name"]);
        for (json, steps, expected) in [
            (STATE, 3, true),
            (r#"{"guest":{"name":"Eve"},"parts":[2,{"n":1}],"sum":1.10}"#, 3, true),
            (STATE, 4, false),
            (&STATE.replace("1.10", "1.20"), 3, false),
            (&STATE.replace(r#"{"n":1},2"#, r#"{"n":2},1"#), 3, false),
        ] {
            assert_eq!(is_found(&row(json, steps), &found), expected, "{json}");
        }
    }
}
