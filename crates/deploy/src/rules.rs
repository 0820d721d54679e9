//! Decides which changes to an existing stream, bucket or consumer are allowed. Does no I/O.

use project::nats::AssetKind;
use serde::Serialize;
use serde_json::Value;

use crate::compare::is_unset;

/// Whether a change may be made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// The change loses nothing.
    Safe,
    /// The change is made, but has an effect that is easily overlooked.
    Note {
        /// The effect.
        text: String,
    },
    /// The change is refused: events or consumer positions would be lost, or the server does not support it.
    Refused {
        /// The data that would be lost, and the remedy.
        why: String,
    },
}

/// The limits above which the server deletes stored messages.
const DELETING: [&str; 4] = ["max_age", "max_bytes", "max_msgs", "max_msgs_per_subject"];

const TIGHTER: &str = "what is beyond the new limit would be deleted at once";

/// Whether a change is refused only because it tightens a limit, which the stream may already satisfy.
pub(crate) fn tightens(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Refused { why } if why == TIGHTER)
}

/// Judges the change of one field from `live` to `declared`; `null` is an absent field.
pub(crate) fn judge(kind: AssetKind, field: &str, live: &Value, declared: &Value) -> Verdict {
    match kind {
        AssetKind::Stream => judge_stream(field, live, declared),
        AssetKind::Bucket => judge_bucket(field, live, declared),
        AssetKind::Consumer => judge_consumer(field, live, declared),
    }
}

fn judge_stream(field: &str, live: &Value, declared: &Value) -> Verdict {
    match field {
        "subjects" if !missing(live, declared).is_empty() => refused(format!(
            "events under {} would be refused at once; publishers have to stop first, then the stream is edited by hand",
            missing(live, declared).join(", ")
        )),
        "retention" => refused("events would be deleted by other rules than those that their readers rely on"),
        // The server would allow it, but then two streams would accept events.
        "mirror" if declared.is_null() => refused(
            "it mirrors the stream at another site; if that site is lost, an operator promotes the mirror \
             (docs/another-site.md)",
        ),
        "storage" | "mirror" | "sources" | "first_seq" | "sealed" | "persist_mode" | "allow_msg_counter" => {
            refused("the server cannot change it on an existing stream, and a new stream would begin empty")
        }
        "discard" => refused("a full stream would delete events instead of refusing new ones, or the other way round"),
        _ if DELETING.contains(&field) && is_tighter(live, declared) => refused(TIGHTER),
        // Such a limit is often set by hand or by the chart, and is missing from a folder that is applied later.
        "max_bytes" | "max_msgs" if is_unset(declared) => refused(
            "without the limit it may fill the server's disk; declare the limit, or remove it by hand with `nats stream edit`",
        ),
        "max_age" | "max_msgs_per_subject" | "max_msg_size" | "max_consumers" if is_unset(declared) => {
            note("the limit is removed")
        }
        "max_msg_size" if is_tighter(live, declared) => note("larger messages are refused from now on"),
        "allow_msg_ttl" | "allow_msg_schedules" if is_unset(declared) => {
            refused("the server cannot turn it off on an existing stream")
        }
        "deny_purge" | "deny_delete" if *declared != Value::Bool(true) => {
            refused("the server cannot remove this protection")
        }
        "allow_rollup_hdrs" | "allow_msg_ttl" if *declared == Value::Bool(true) => {
            refused("a publisher could make stored events disappear")
        }
        _ => Verdict::Safe,
    }
}

fn judge_bucket(field: &str, live: &Value, declared: &Value) -> Verdict {
    match field {
        // A bucket's only writer is its own service, which relies on expiring and removing entries.
        "allow_rollup_hdrs" | "allow_msg_ttl" if !is_unset(declared) => Verdict::Safe,
        "max_msgs_per_subject" => refused("a bucket keeps the last entry of each key, neither more nor fewer"),
        _ => judge_stream(field, live, declared),
    }
}

fn judge_consumer(field: &str, live: &Value, declared: &Value) -> Verdict {
    match field {
        "filter_subjects" => judge_filters(live, declared),
        "ack_policy" | "deliver_policy" | "opt_start_seq" | "opt_start_time" | "replay_policy" | "deliver_subject"
        | "flow_control" | "idle_heartbeat" | "max_waiting" | "mem_storage" => {
            refused("the server cannot change it on an existing consumer, and a new consumer would lose its position")
        }
        _ => Verdict::Safe,
    }
}

fn judge_filters(live: &Value, declared: &Value) -> Verdict {
    let mut effects = Vec::new();
    let mut added = missing(declared, live);
    // The other major versions of an event that the consumer has are nearly always copies.
    let before = live.as_array().into_iter().flatten().filter_map(Value::as_str);
    let widened = Vec::from_iter(before.map(protocol::nats::in_any_version));
    added.retain(|filter| !widened.iter().any(|widened| widened == filter));
    if !added.is_empty() {
        effects.push(format!("events under {} that were stored before the change are not delivered unless the service consumes them again (`meshctl streams rewind`)", added.join(", ")));
    }
    let removed = missing(live, declared);
    if !removed.is_empty() {
        effects.push(format!("pending events under {} are not delivered any more", removed.join(", ")));
    }
    if effects.is_empty() { Verdict::Safe } else { note(effects.join("; ")) }
}

/// The subjects in `from` that none in `in_` covers.
fn missing<'a>(from: &'a Value, in_: &'a Value) -> Vec<&'a str> {
    let texts = |value: &'a Value| value.as_array().into_iter().flatten().filter_map(Value::as_str);
    let has = |text: &str| texts(in_).any(|filter| protocol::nats::covers(filter, text));
    texts(from).filter(|text| !has(text)).collect()
}

/// Whether a limit decreases. Absent, zero and negative values mean unlimited.
fn is_tighter(live: &Value, declared: &Value) -> bool {
    let limit = |value: &Value| value.as_i64().filter(|limit| *limit > 0);
    match (limit(live), limit(declared)) {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(before), Some(after)) => after < before,
    }
}

pub(crate) fn refused(why: impl Into<String>) -> Verdict {
    Verdict::Refused { why: why.into() }
}

pub(crate) fn note(text: impl Into<String>) -> Verdict {
    Verdict::Note { text: text.into() }
}
