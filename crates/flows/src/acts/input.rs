//! Turns an operator's input into the parts of a request.

use std::collections::BTreeMap;

use envelope::ids;
use envelope::json::Json;
use protocol::act::{Edit, Timer};
use uuid::Uuid;

/// The text that the tools show in place of a personal value.
const MASK: &str = "[masked]";

/// The id of one act of an operation, so that repeating the operation applies nothing twice.
///
/// `purpose` names the kind of act with its event or saga, such as `fire trips.trip_expired`. It leaves out the id of a
/// scheduled event, or a repeat would fire the next round of a recurring flow.
pub fn id(operation_id: Uuid, flow_id: Uuid, purpose: &str, key: &str) -> Uuid {
    ids::derive_named(operation_id, "act", &format!("{flow_id} {purpose} {key}"))
}

/// The body of an event to publish, as JSON text. The service adds the key's field, and checks the contract.
///
/// # Errors
/// When the text is not a JSON object, or holds a mask.
pub fn body(text: &str) -> Result<String, String> {
    let body = Json::parse(text.as_bytes()).map_err(|error| format!("it is not JSON: {error}"))?;
    if !matches!(body, Json::Object(_)) {
        return Err(r#"it must be a JSON object, such as {"reason": "duplicate"}"#.to_owned());
    }
    let body = body.to_string();
    refuse_mask(&body)?;
    Ok(body)
}

/// The edit that sets a field of a saga's state, or removes it if there is no value.
///
/// The field is `a.b.0`, or `.` for the whole state. A JSON pointer, `/a/b/0`, reaches a name with a dot in it. The
/// value is JSON, or else a string.
///
/// # Errors
/// When the field or the value is malformed, or holds a mask.
pub fn edit(field: &str, value: Option<&str>) -> Result<Edit, String> {
    refuse_mask(field)?;
    let path = path(field)?;
    let value = value.map(new_value).transpose()?;
    Ok(Edit { path, value })
}

fn path(field: &str) -> Result<Vec<String>, String> {
    if field == "." {
        return Ok(Vec::new());
    }
    if let Some(pointer) = field.strip_prefix('/') {
        return Ok(pointer.split('/').map(|name| name.replace("~1", "/").replace("~0", "~")).collect());
    }
    if field.split('.').any(str::is_empty) {
        return Err(format!("{field:?} is not a field: write it as status, or as parts.waiting.0"));
    }
    Ok(field.split('.').map(str::to_owned).collect())
}

fn new_value(text: &str) -> Result<String, String> {
    refuse_mask(text)?;
    let value = match Json::parse(text.as_bytes()) {
        Ok(value) => value.to_string(),
        // A shell that has removed the quotes of a list must not turn it into a string.
        Err(error) if text.trim_start().starts_with(['{', '[', '"']) => {
            return Err(format!("the value is not JSON: {error}"));
        }
        Err(_) => Json::String(text.to_owned()).to_string(),
    };
    refuse_mask(&value)?;
    Ok(value)
}

fn refuse_mask(text: &str) -> Result<(), String> {
    if text.contains(MASK) {
        return Err(format!("{MASK} only stands for a personal value: give the real one, or leave that field out"));
    }
    Ok(())
}

/// The scheduled event that an act about one key applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NextTimer {
    /// The one that is due first.
    pub timer: Timer,
    /// How many later ones have the same name and key. They stay as they are.
    pub later: usize,
}

/// For each key, the next of the scheduled events that are named `event`, which is `<domain>.<event>`.
pub fn next_timers(mut timers: Vec<Timer>, event: &str) -> Vec<NextTimer> {
    timers.retain(|timer| timer.event == event);
    timers.sort_by_key(|timer| timer.due_at);
    let mut by_key: BTreeMap<String, NextTimer> = BTreeMap::new();
    for timer in timers {
        by_key.entry(timer.key.clone()).and_modify(|next| next.later += 1).or_insert(NextTimer { timer, later: 0 });
    }
    by_key.into_values().collect()
}
