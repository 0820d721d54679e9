//! Validates a configuration, new or updated, against the requirements of the services, the mesh's guarantees and the server.
//! Does no I/O.

use std::time::Duration;

use project::nats::{AssetKind, Config};
use protocol::nats::{Violation, covers, duration, flag, forgets_at_restart, limit, list, text};
use serde_json::Value;

/// The shortest `max_age` and `duplicate_window` that the server accepts.
const SHORTEST: Duration = Duration::from_millis(100);
const DESCRIPTION_BYTES_MAX: usize = 4_096;

/// One rule: whether it is violated, the field, and the message that follows the field's name.
type Rule = (bool, &'static str, &'static str);

/// Lists the violations of the asset `name`. `events` is the configuration of the event stream.
pub(crate) fn violations(kind: AssetKind, name: &str, config: &Config, events: &Config) -> Vec<Violation> {
    let (mut found, mut rules) = match kind {
        AssetKind::Consumer => {
            (protocol::nats::consumer(config), [durable(config, events), contradictions(config)].concat())
        }
        AssetKind::Bucket => (
            protocol::nats::bucket(name, config, duration(events, "max_age")),
            [stream(config), stores(config), bucket(config)].concat(),
        ),
        AssetKind::Stream if text(events, "name") == Some(name) => {
            (Vec::new(), [stream(config), stores(config), log(config)].concat())
        }
        AssetKind::Stream => (Vec::new(), stream(config)),
    };
    let description = text(config, "description").unwrap_or_default();
    rules.push((description.len() > DESCRIPTION_BYTES_MAX, "description", "is longer than 4096 bytes"));
    found.extend(
        rules.into_iter().filter(|(is_broken, ..)| *is_broken).map(|(_, field, why)| Violation::new(field, why)),
    );
    found
}

/// The rules that the server enforces for every stream.
fn stream(config: &Config) -> Vec<Rule> {
    let age = duration(config, "max_age");
    let window = duration(config, "duplicate_window");
    let markers = duration(config, "subject_delete_marker_ttl");
    let rollups = flag(config, "allow_rollup_hdrs");
    let discards_new = text(config, "discard") == Some("new");
    let is_mirror = config.contains_key("mirror");
    let above = |field, most: u64| limit(config, field).is_some_and(|value| value > most);
    vec![
        (above("num_replicas", 5), "num_replicas", "is above 5"),
        (above("max_msg_size", i32::MAX.unsigned_abs().into()), "max_msg_size", "is 2 GiB or more"),
        (age.is_some_and(|age| age < SHORTEST), "max_age", "is below 100 ms; a number counts nanoseconds"),
        (
            window.is_some_and(|window| window < SHORTEST),
            "duplicate_window",
            "is below 100 ms; a number counts nanoseconds",
        ),
        (age.is_some() && window > age, "duplicate_window", "is longer than max_age"),
        (markers.is_some_and(|ttl| ttl.as_secs() == 0), "subject_delete_marker_ttl", "is below a second"),
        (markers.is_some() && !rollups, "subject_delete_marker_ttl", "needs allow_rollup_hdrs"),
        (rollups && flag(config, "deny_purge"), "allow_rollup_hdrs", "does not go with deny_purge"),
        (
            flag(config, "allow_msg_schedules") && (discards_new || !rollups),
            "allow_msg_schedules",
            "needs allow_rollup_hdrs and discard: old",
        ),
        (
            flag(config, "allow_msg_counter") && (discards_new || flag(config, "allow_msg_ttl")),
            "allow_msg_counter",
            "goes with neither discard: new nor allow_msg_ttl",
        ),
        (
            flag(config, "discard_new_per_subject") && !(discards_new && above("max_msgs_per_subject", 0)),
            "discard_new_per_subject",
            "needs discard: new and max_msgs_per_subject",
        ),
        (
            text(config, "persist_mode") == Some("async") && (flag(config, "allow_atomic") || above("num_replicas", 1)),
            "persist_mode",
            "async goes with neither allow_atomic nor replicas",
        ),
        (is_mirror && !list(config, "subjects").is_empty(), "mirror", "does not go with subjects"),
        (is_mirror && flag(config, "allow_atomic"), "mirror", "does not go with allow_atomic"),
        (flag(config, "sealed"), "sealed", "is set, so nothing can be stored"),
        (overlap(list(config, "subjects")), "subjects", "overlap"),
    ]
}

/// The rules that writes to the event stream or a bucket rely on.
fn stores(config: &Config) -> Vec<Rule> {
    let is_transformed = config.get("subject_transform").is_some_and(|transform| transform["dest"].is_string());
    vec![
        (flag(config, "no_ack"), "no_ack", "is set, so no write is ever confirmed"),
        (
            text(config, "persist_mode") == Some("async"),
            "persist_mode",
            "async confirms writes before they are on disk",
        ),
        (is_transformed, "subject_transform", "stores messages under other subjects than their readers look for"),
    ]
}

/// The rules which ensure that the event stream deletes events only by age.
fn log(config: &Config) -> Vec<Rule> {
    let other_than = |field, needed| text(config, field).is_some_and(|value| value != needed);
    let idle = config.get("consumer_limits").and_then(|limits| limits["inactive_threshold"].as_u64());
    vec![
        (
            other_than("retention", "limits"),
            "retention",
            "is not limits, so events are deleted before late readers have them",
        ),
        (other_than("storage", "file"), "storage", "is not file, so a restart loses every event"),
        (text(config, "discard") != Some("new"), "discard", "is not new, so a full stream deletes unread events"),
        (limit(config, "max_msgs_per_subject").is_some(), "max_msgs_per_subject", "deletes unread events"),
        (flag(config, "allow_rollup_hdrs"), "allow_rollup_hdrs", "lets a publisher delete stored events"),
        (flag(config, "allow_msg_ttl"), "allow_msg_ttl", "lets a publisher have events expire early"),
        (
            idle.is_some_and(|idle| idle > 0),
            "consumer_limits",
            "has inactive_threshold, which deletes an idle durable consumer",
        ),
    ]
}

fn bucket(config: &Config) -> Vec<Rule> {
    vec![
        (flag(config, "discard_new_per_subject"), "discard_new_per_subject", "refuses every update of an entry"),
        (
            forgets_at_restart(config),
            "subject_delete_marker_ttl",
            "is not set, so a restart of NATS drops entries that must outlive max_age; it needs allow_rollup_hdrs",
        ),
    ]
}

/// The rules for a durable consumer of the stream `events`.
fn durable(config: &Config, events: &Config) -> Vec<Rule> {
    let most_pending = events.get("consumer_limits").and_then(|limits| limits["max_ack_pending"].as_u64());
    let most_pending = most_pending.filter(|most| *most > 0);
    vec![
        (flag(config, "mem_storage"), "mem_storage", "is set, so a restart of NATS loses the consumer's position"),
        (
            limit(config, "num_replicas") > limit(events, "num_replicas").or(Some(1)),
            "num_replicas",
            "is above that of the stream",
        ),
        (
            most_pending.is_some() && limit(config, "max_ack_pending") > most_pending,
            "max_ack_pending",
            "is above consumer_limits of the stream",
        ),
        (limit(config, "rate_limit_bps").is_some(), "rate_limit_bps", "is for push consumers, and a service pulls"),
        (limit(config, "idle_heartbeat").is_some(), "idle_heartbeat", "is for push consumers, and a service pulls"),
        (flag(config, "flow_control"), "flow_control", "is for push consumers, and a service pulls"),
    ]
}

/// The rules for consumer settings that the server would reject or silently replace.
fn contradictions(config: &Config) -> Vec<Rule> {
    let policy = text(config, "deliver_policy").unwrap_or("all");
    let first_step = list(config, "backoff").first().and_then(Value::as_u64);
    let wait = limit(config, "ack_wait");
    let filters = list(config, "filter_subjects");
    let is_group = |name: &str| {
        (1..=16).contains(&name.len())
            && name.chars().all(|character| character.is_ascii_alphanumeric() || "/_=-".contains(character))
    };
    let is_share = |share: &str| share.strip_suffix('%').unwrap_or(share).parse::<u32>().is_ok();
    vec![
        (
            first_step.is_some() && wait.is_some() && first_step != wait,
            "backoff",
            "does not begin with ack_wait, which the server would replace",
        ),
        (
            limit(config, "opt_start_seq").is_some() != (policy == "by_start_sequence"),
            "opt_start_seq",
            "and deliver_policy: by_start_sequence go together",
        ),
        (
            text(config, "opt_start_time").is_some() != (policy == "by_start_time"),
            "opt_start_time",
            "and deliver_policy: by_start_time go together",
        ),
        (
            text(config, "filter_subject").is_some() && !filters.is_empty(),
            "filter_subject",
            "does not go with filter_subjects",
        ),
        (overlap(filters), "filter_subjects", "overlap"),
        (
            duration(config, "max_expires").is_some_and(|expires| expires.as_millis() == 0),
            "max_expires",
            "is below a millisecond; a number counts nanoseconds",
        ),
        (
            limit(config, "priority_timeout").is_some() && list(config, "priority_groups").is_empty(),
            "priority_timeout",
            "needs priority_policy and priority_groups",
        ),
        (
            !list(config, "priority_groups").iter().filter_map(Value::as_str).all(is_group),
            "priority_groups",
            "have 1 to 16 letters, digits, /, _, = or -",
        ),
        (!text(config, "sample_freq").is_none_or(is_share), "sample_freq", "is not a percentage such as \"10%\""),
    ]
}

/// Whether one of the subjects matches everything that another does.
fn overlap(subjects: &[Value]) -> bool {
    let subjects: Vec<&str> = subjects.iter().filter_map(Value::as_str).collect();
    let overlaps_a_later = |(index, one): (usize, &&str)| {
        subjects[index + 1..].iter().any(|other| covers(one, other) || covers(other, one))
    };
    subjects.iter().enumerate().any(overlaps_a_later)
}
