//! Finds the fields of a declaration that differ from the server's, ignoring equivalent notations and server defaults. Does no
//! I/O.

use envelope::Timestamp;
use project::nats::{AssetKind, Config};
use protocol::nats::{AWAITED_PREFIX, SUBSCRIBER_PREFIX, limit, list};
use serde_json::Value;

const SECOND: u64 = 1_000_000_000;

/// Lists each differing field with its live and declared values; `null` stands for an absent field.
pub(crate) fn differences(kind: AssetKind, declared: &Config, live: &Config) -> Vec<(String, Value, Value)> {
    let declared = normalised(declared);
    let live = normalised(live);
    let mut fields: Vec<&String> = declared.keys().chain(live.keys()).collect();
    fields.sort();
    fields.dedup();
    let difference = |field: &String| {
        let of = |config: &Config| config.get(field).cloned().unwrap_or(Value::Null);
        let is = of(&live);
        let wanted = of(&declared);
        let differs = meaning(kind, field, &is) != meaning(kind, field, &wanted);
        let is_the_servers = is_ignored_by_update(field) || (is_unset(&wanted) && is_filled_in(field, &is, &declared));
        (differs && !is_the_servers).then(|| (field.clone(), is, wanted))
    };
    fields.into_iter().filter_map(difference).collect()
}

/// Normalises a configuration: removes the server's own metadata, and gives the filters one field name and one order. Each
/// declared subscriber becomes a field of its own.
fn normalised(config: &Config) -> Config {
    let alike = |(field, value): (&String, &Value)| match (field.as_str(), value) {
        // The server may report a single filter under a different field name than a list.
        ("filter_subject", one) => ("filter_subjects".to_owned(), Value::from(vec![one.clone()])),
        ("filter_subjects", Value::Array(none)) if none.is_empty() => {
            (field.clone(), config.get("filter_subject").into_iter().cloned().collect())
        }
        _ => (field.clone(), canonical(field, value)),
    };
    let mut config: Config = config.iter().map(alike).collect();
    let mut subscribers = Config::new();
    if let Some(metadata) = config.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|key, value| {
            if key.starts_with(AWAITED_PREFIX) {
                subscribers.insert(key.clone(), value.take());
                return false;
            }
            let entry = value.as_str().filter(|_| key.starts_with(SUBSCRIBER_PREFIX));
            let Some(entry) = entry.and_then(|text| serde_json::from_str::<Config>(text).ok()) else { return true };
            subscribers.insert(key.clone(), entry.into());
            false
        });
    }
    config.extend(subscribers);
    config
}

fn canonical(field: &str, value: &Value) -> Value {
    match value {
        // The same instant can be written in many ways.
        Value::String(text) if field == "opt_start_time" => {
            Timestamp::from_rfc3339(text).map_or_else(|_| value.clone(), |instant| instant.to_string().into())
        }
        Value::Array(items) if field != "backoff" => {
            let mut items: Vec<Value> = items.iter().map(|item| canonical(field, item)).collect();
            items.sort_by_key(Value::to_string);
            items.into()
        }
        Value::Object(members) => {
            let is_default = |name: &str, value: &Value| match field {
                "metadata" => name.starts_with("_nats."),
                _ => is_unset(value) || (name == "src" && value == ">"),
            };
            let members = members.iter().map(|(name, value)| (name.clone(), canonical(name, value)));
            Value::Object(members.filter(|(name, value)| !is_default(name, value)).collect())
        }
        _ => value.clone(),
    }
}

/// Returns the value, or `None` if it is equivalent to omitting the field.
fn meaning<'a>(kind: AssetKind, field: &str, value: &'a Value) -> Option<&'a Value> {
    // This is the only limit whose default is not unlimited.
    let is_unlimited = field == "max_ack_pending" && *value == -1;
    (is_unlimited || !(is_unset(value) || is_default(kind, field, value))).then_some(value)
}

pub(crate) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => matches!(number.as_i64(), Some(0 | -1)),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        Value::Bool(true) => false,
    }
}

/// Whether `value` is every server's default for `field`.
fn is_default(kind: AssetKind, field: &str, value: &Value) -> bool {
    match field {
        "retention" => value == "limits",
        "storage" => value == "file",
        "discard" => value == "old",
        "compression" | "priority_policy" | "ack_policy" => value == "none",
        "persist_mode" => value == "default",
        "num_replicas" => kind != AssetKind::Consumer && *value == 1,
        "duplicate_window" => *value == 120 * SECOND,
        "deliver_policy" => value == "all",
        "replay_policy" => value == "instant",
        "ack_wait" => *value == 30 * SECOND,
        "max_ack_pending" => *value == 1_000,
        "max_waiting" => *value == 512,
        "priority_timeout" => *value == 120 * SECOND,
        _ => false,
    }
}

/// Whether the server derives `live` from other fields when `field` is left out.
fn is_filled_in(field: &str, live: &Value, declared: &Config) -> bool {
    match field {
        "subjects" => live.as_array().is_some_and(|subjects| subjects.iter().eq(declared.get("name"))),
        // The default is two minutes, or less if `max_age` or a server limit is lower.
        "duplicate_window" => live.as_u64().is_some_and(|window| window <= 120 * SECOND),
        "allow_msg_ttl" => limit(declared, "subject_delete_marker_ttl").is_some(),
        "mirror_direct" => declared.contains_key("mirror"),
        "ack_wait" => list(declared, "backoff").first() == Some(live),
        _ => false,
    }
}

/// Whether the server ignores this field in an update.
fn is_ignored_by_update(field: &str) -> bool {
    field == "pause_until"
}
