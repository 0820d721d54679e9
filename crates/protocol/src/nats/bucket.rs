//! Checks the configuration of a service's key-value buckets.

use std::time::Duration;

use crate::nats::{Config, Violation, duration, flag, limit, list, text};

/// The violations that prevent a service from using the bucket `name`, whose stream has this configuration. `events_age` is the
/// `max_age` of the event stream, if it has one.
pub fn bucket(name: &str, config: &Config, events_age: Option<Duration>) -> Vec<Violation> {
    let mut found = Vec::new();
    let subject = format!("$KV.{name}.>");
    if list(config, "subjects") != [subject.as_str()] {
        found.push(Violation::new("subjects", format!("are not [{subject:?}]")));
    }
    if limit(config, "max_msgs_per_subject") != Some(1) {
        found.push(Violation::new("max_msgs_per_subject", "is not 1"));
    }
    for (field, needed) in [("retention", "limits"), ("storage", "file")] {
        if let Some(other) = text(config, field).filter(|value| *value != needed) {
            found.push(Violation::new(field, format!("is {other}, not {needed}")));
        }
    }
    if text(config, "discard") != Some("new") {
        found.push(Violation::new("discard", "is not `new`, so a full bucket drops old entries"));
    }
    if !flag(config, "allow_msg_ttl") {
        found.push(Violation::new("allow_msg_ttl", "is not set, so unsettled entries would expire"));
    }
    match (name.split_once('_'), duration(config, "max_age")) {
        (Some(("inbox", _)), Some(age)) => found.extend(inbox_retention_violation(age, events_age)),
        (Some(("dead", _)), Some(_)) => found.push(Violation::new("max_age", "is set, which drops dead letters")),
        _ => {}
    }
    found
}

/// Whether a restart of the server drops entries that were written never to expire. While it recovers a stream, nats-server
/// removes all that is older than `max_age` without a look at `Nats-TTL`, unless the stream has subject delete markers.
pub fn forgets_at_restart(config: &Config) -> bool {
    limit(config, "max_age").is_some() && limit(config, "subject_delete_marker_ttl").is_none()
}

/// Checks that inbox entries outlive duplicates. An event may be republished under its id for the stream's `max_age`, and the
/// stream then retains it that long again. An inbox that expires earlier would treat the duplicate as a new event.
fn inbox_retention_violation(inbox: Duration, events: Option<Duration>) -> Option<Violation> {
    let horizon = match events.map(|events| events * 2) {
        Some(horizon) if inbox >= horizon => return None,
        Some(horizon) => format!("for {} s, twice the age of EVT", horizon.as_secs()),
        None => "for ever".to_owned(),
    };
    Some(Violation::new("max_age", format!("is {} s, but an event may come again {horizon}", inbox.as_secs())))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const DAY: u64 = 86_400_000_000_000;

    fn violated(field: &str, value: Value, events_days: u64) -> Vec<String> {
        let mut config = json!({
            "subjects": ["$KV.inbox_probe.>"], "max_msgs_per_subject": 1, "discard": "new", "allow_msg_ttl": true,
        });
        config[field] = value;
        let events_age = (events_days > 0).then(|| Duration::from_nanos(events_days * DAY));
        bucket("inbox_probe", config.as_object().unwrap(), events_age).into_iter().map(|found| found.field).collect()
    }

    #[test]
    fn settings_that_lose_entries_are_reported() {
        for (field, value) in [
            ("subjects", json!(["$KV.other.>"])),
            ("max_msgs_per_subject", json!(5)),
            ("storage", json!("memory")),
            ("retention", json!("workqueue")),
            ("discard", json!("old")),
            ("allow_msg_ttl", json!(false)),
        ] {
            assert_eq!(violated(field, value, 14), [field]);
        }
    }

    #[test]
    fn inbox_retention_must_be_twice_that_of_the_stream() {
        for (inbox, events) in [(30, 14), (28, 14), (0, 14), (0, 0)] {
            assert!(violated("max_age", json!(inbox * DAY), events).is_empty(), "{inbox} and {events} days");
        }
        for (inbox, events) in [(14, 14), (27, 14), (1, 14), (3_650, 0)] {
            assert_eq!(violated("max_age", json!(inbox * DAY), events), ["max_age"], "{inbox} and {events} days");
        }
    }
}
