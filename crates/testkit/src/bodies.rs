//! Generates malformed and hostile request bodies from a valid one.
//!
//! `values.txt` holds values that have broken a parser or a table, one JSON text per line. Add any that break yours.

use serde_json::Value;

const VALUES: &str = include_str!("bodies/values.txt");

/// A placeholder for substituted text. No valid body contains it.
const HERE: &str = "\u{e000}here\u{e000}";

/// Variations of `good`: each corpus value at each position, each field omitted, duplicated and renamed, and the text truncated
/// at every byte. The result is deterministic.
pub fn variations(good: &Value) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let mut places = vec![String::new()];
    find_places(good, "", &mut places);
    let long = [
        "9".repeat(400),
        format!("1e{}", "9".repeat(40)),
        format!("\"{}\"", "s".repeat(70_000)),
        format!("{}{}", "[".repeat(200), "]".repeat(200)),
    ];
    for place in &places {
        let template = with(good, place, |old| *old = Value::from(HERE));
        let values = VALUES.lines().chain(long.iter().map(String::as_str));
        all.extend(values.map(|value| template.replace(&format!("\"{HERE}\""), value).into_bytes()));
    }
    for place in &places {
        let Some((parent, name)) = place.rsplit_once('/') else { continue };
        if !good.pointer(parent).is_some_and(Value::is_object) {
            continue;
        }
        let of_parent = |change: &dyn Fn(&mut serde_json::Map<String, Value>)| {
            with(good, parent, |old| old.as_object_mut().into_iter().for_each(change))
        };
        all.push(of_parent(&|fields| drop(fields.remove(name))).into_bytes());
        let renamed = of_parent(&|fields| {
            let value = fields.remove(name);
            fields.insert(HERE.to_owned(), value.unwrap_or_default());
        });
        all.extend(["", "__proto__", "\\u0000"].map(|other| renamed.replace(HERE, other).into_bytes()));
        let twice = of_parent(&|fields| {
            let value = fields.get(name).cloned().unwrap_or_default();
            fields.insert(HERE.to_owned(), value);
        });
        all.push(twice.replace(HERE, name).into_bytes());
    }
    let text = good.to_string().into_bytes();
    all.extend((0..text.len()).map(|end| text[..end].to_vec()));
    all.extend([0x00, 0x80, 0xff].map(|byte| text.iter().map(|old| if *old == b':' { byte } else { *old }).collect()));
    all
}

/// The pointers to all values in `value`.
fn find_places(value: &Value, pointer: &str, places: &mut Vec<String>) {
    let inside: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), value)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, value)| (index.to_string(), value)).collect(),
        _ => Vec::new(),
    };
    for (name, value) in inside {
        let pointer = format!("{pointer}/{name}");
        find_places(value, &pointer, places);
        places.push(pointer);
    }
}

fn with(good: &Value, pointer: &str, change: impl FnOnce(&mut Value)) -> String {
    let mut body = good.clone();
    if let Some(value) = body.pointer_mut(pointer) {
        change(value);
    }
    body.to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_value_is_substituted_at_each_position() {
        let all = variations(&json!({ "lines": [{ "quantity": 1 }] }));
        let has = |body: &str| assert!(all.iter().any(|found| found == body.as_bytes()), "{body}");
        has("1e400");
        has(r#"{"lines":1e400}"#);
        has(r#"{"lines":[{"quantity":"\ud800"}]}"#);
        has(r#"{"lines":[{}]}"#);
        has(r#"{"lines":[{"":1}]}"#);
        has(r#"{"lines":[{"quantity":1,"quantity":1}]}"#);
        has(r#"{"lines":[{"quan"#);
        assert!(all.iter().all(|body| !String::from_utf8_lossy(body).contains(HERE)));
    }
}
