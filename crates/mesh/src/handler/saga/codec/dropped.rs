//! Finds a field of a stored state that its type ignores. No I/O.
//!
//! Serde cannot report ignored fields inside a flattened struct or a tagged enum, so the type is observed from outside.

use std::collections::BTreeMap;

use capture::state::{from_json, to_json};
use envelope::json::Json;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const PROBE: &str = "mesh.probe";

/// The path of a field of `json` that has a value, and that `state`, which was read from it, has lost.
pub(super) fn field<S: Serialize + DeserializeOwned>(json: &str, state: &S) -> Option<String> {
    let written = serde_json::to_string(state).ok().filter(|written| written != json)?;
    let exact = |json: &str| Json::parse(json.as_bytes()).ok().map(|json| from_json(&json));
    let stored = exact(json)?;
    let mut missing = BTreeMap::new();
    find_missing(&stored, &exact(&written)?, "", &mut missing);
    // A field is also missing if it is read under an alias, or is skipped when empty. Those do not take just any value.
    let is_ignored = |pointer: &String| {
        let mut probed = stored.clone();
        probed.pointer_mut(pointer).into_iter().for_each(|value| *value = json!([[PROBE], { PROBE: 0 }, 0.5]));
        let read = serde_json::from_str::<S>(&to_json(&probed).to_string());
        read.and_then(|read| serde_json::to_string(&read)).is_ok_and(|written| !written.contains(PROBE))
    };
    missing.into_values().find(is_ignored).map(|pointer| pointer[1..].replace('/', "."))
}

/// Collects JSON Pointers, one for each depth and name, so that a long list costs one probe.
fn find_missing<'a>(
    stored: &'a Value,
    written: &Value,
    pointer: &str,
    missing: &mut BTreeMap<(usize, &'a str), String>,
) {
    match (stored, written) {
        (Value::Object(stored), Value::Object(written)) => {
            for (name, value) in stored.iter().filter(|(_, value)| !value.is_null()) {
                let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
                match written.get(name) {
                    Some(written) => find_missing(value, written, &pointer, missing),
                    None => drop(missing.insert((pointer.matches('/').count(), name), pointer)),
                }
            }
        }
        (Value::Array(stored), Value::Array(written)) => {
            for (index, (stored, written)) in stored.iter().zip(written).enumerate() {
                find_missing(stored, written, &format!("{pointer}/{index}"), missing);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use serde::Deserialize;

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Trip {
        cancelled_by: Option<String>,
        #[serde(alias = "flight")]
        has_flight: bool,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        legs: Vec<Leg>,
        seen: HashSet<u8>,
        #[serde(alias = "notes")]
        free: Value,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "by")]
    enum Leg {
        Air { seat: u8 },
    }

    #[test]
    fn only_a_value_that_the_type_ignores_is_dropped() {
        for (json, expected) in [
            (r#"{"cancelled":true,"seen":[1,2,3,4]}"#, Some("cancelled")),
            (r#"{"cancelled":false}"#, Some("cancelled")),
            (r#"{"legs":[{"by":"Air","seat":1},{"by":"Air","seat":2,"meal":"fish"}]}"#, Some("legs.1.meal")),
            (r#"{"refunded_at":null}"#, None),
            (r#"{"flight":true,"legs":[],"notes":{"a":1}}"#, None),
            ("{}", None),
        ] {
            assert_eq!(field(json, &serde_json::from_str::<Trip>(json).unwrap()).as_deref(), expected, "{json}");
        }
    }
}
