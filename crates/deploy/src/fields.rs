//! Lists every field of JetStream's configurations, with the value formats that a declaration may use. Does no I/O.

mod shape;

use project::nats::{AssetKind, Config, Declaration};
use protocol::nats::{Violation, flag, forgets_at_restart};
use serde_json::Value;

use shape::Shape::{self, Choice, Count, Duration, Flag, Labels, Limit, List, Object, Subject, Text, Time};

/// The shortest marker TTL that the server accepts. Buckets have no watchers, so no client needs the markers.
const MARKER_TTL: u64 = 1_000_000_000;

const TRANSFORM: Shape = Object(&[("src", Text), ("dest", Text)]);

const SOURCE: Shape = Object(&[
    ("name", Text),
    ("opt_start_seq", Count),
    ("opt_start_time", Time),
    ("filter_subject", Text),
    ("subject_transforms", List(&TRANSFORM)),
    ("external", Object(&[("api", Text), ("deliver", Text)])),
    ("consumer", Object(&[("name", Text), ("deliver_subject", Text)])),
]);

/// The stream fields, as of nats-server 2.15.
const STREAM: &[(&str, Shape)] = &[
    ("allow_atomic", Flag),
    ("allow_batched", Flag),
    ("allow_direct", Flag),
    ("allow_msg_counter", Flag),
    ("allow_msg_schedules", Flag),
    ("allow_msg_ttl", Flag),
    ("allow_rollup_hdrs", Flag),
    ("compression", Choice(&["none", "s2"])),
    ("consumer_limits", Object(&[("inactive_threshold", Duration), ("max_ack_pending", Limit)])),
    ("deny_delete", Flag),
    ("deny_purge", Flag),
    ("description", Text),
    ("discard", Choice(&["old", "new"])),
    ("discard_new_per_subject", Flag),
    ("duplicate_window", Duration),
    ("first_seq", Count),
    ("max_age", Duration),
    ("max_bytes", Limit),
    ("max_consumers", Limit),
    ("max_msg_size", Limit),
    ("max_msgs", Limit),
    ("max_msgs_per_subject", Limit),
    ("metadata", Labels),
    ("mirror", SOURCE),
    ("mirror_direct", Flag),
    ("name", Text),
    ("no_ack", Flag),
    ("num_replicas", Count),
    ("persist_mode", Choice(&["default", "async"])),
    ("placement", Object(&[("cluster", Text), ("tags", List(&Text))])),
    ("republish", Object(&[("src", Text), ("dest", Text), ("headers_only", Flag)])),
    ("retention", Choice(&["limits", "interest", "workqueue"])),
    ("sealed", Flag),
    ("sources", List(&SOURCE)),
    ("storage", Choice(&["file", "memory"])),
    ("subject_delete_marker_ttl", Duration),
    ("subject_transform", TRANSFORM),
    ("subjects", List(&Subject)),
];

/// The consumer fields, as of nats-server 2.15, without `direct` and `sourcing`, which are for the server's own consumers.
const CONSUMER: &[(&str, Shape)] = &[
    ("ack_policy", Choice(&["none", "all", "explicit", "flow_control"])),
    ("ack_wait", Duration),
    ("backoff", List(&Duration)),
    ("deliver_group", Text),
    ("deliver_policy", Choice(&["all", "last", "new", "by_start_sequence", "by_start_time", "last_per_subject"])),
    ("deliver_subject", Text),
    ("description", Text),
    ("durable_name", Text),
    ("filter_subject", Subject),
    ("filter_subjects", List(&Subject)),
    ("flow_control", Flag),
    ("headers_only", Flag),
    ("idle_heartbeat", Duration),
    ("inactive_threshold", Duration),
    ("max_ack_pending", Limit),
    ("max_batch", Limit),
    ("max_bytes", Limit),
    ("max_deliver", Limit),
    ("max_expires", Duration),
    ("max_waiting", Limit),
    ("mem_storage", Flag),
    ("metadata", Labels),
    ("name", Text),
    ("num_replicas", Count),
    ("opt_start_seq", Count),
    ("opt_start_time", Time),
    ("pause_until", Time),
    ("priority_groups", List(&Text)),
    ("priority_policy", Choice(&["none", "overflow", "pinned_client", "prioritized"])),
    ("priority_timeout", Duration),
    ("rate_limit_bps", Count),
    ("replay_policy", Choice(&["instant", "original"])),
    ("sample_freq", Text),
];

/// Converts the declaration to the form that is sent to the server. Invalid values stay unchanged, for [`unreadable`] to report.
pub(crate) fn normalised(declaration: &Declaration) -> Declaration {
    let mut all = declaration.clone();
    let streams = std::iter::once(&mut all.stream).chain(all.side_streams.values_mut()).chain(all.buckets.values_mut());
    streams.for_each(|config| normalise(STREAM, config));
    all.consumers.values_mut().for_each(|config| normalise(CONSUMER, config));
    for bucket in all.buckets.values_mut() {
        // Markers are rollups, so a bucket that forbids rollups is left unchanged.
        if forgets_at_restart(bucket) && flag(bucket, "allow_msg_ttl") && flag(bucket, "allow_rollup_hdrs") {
            bucket.entry("subject_delete_marker_ttl").or_insert_with(|| MARKER_TTL.into());
        }
    }
    all
}

fn normalise(fields: &[(&str, Shape)], config: &mut Config) {
    config.retain(|field, value| match shape::member(fields, field, value) {
        Ok(Value::Null) => false,
        Ok(read) => {
            *value = read;
            true
        }
        Err(_) => true,
    });
}

/// Finds the fields that JetStream does not have, or whose values it would reject.
pub(crate) fn unreadable(kind: AssetKind, config: &Config) -> Vec<Violation> {
    let fields = if kind == AssetKind::Consumer { CONSUMER } else { STREAM };
    let problem = |(field, value): (&String, &Value)| {
        shape::member(fields, field, value).err().map(|why| Violation { field: field.clone(), why })
    };
    config.iter().filter_map(problem).collect()
}
