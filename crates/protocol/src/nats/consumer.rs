//! Checks the configuration of a service's durable consumer.

use std::time::Duration;

use serde_json::Value;

use crate::nats::{ACROSS_SUBSCRIBERS, Config, KEY_ORDER, Violation, duration, flag, limit, list, text};

/// A service sends in-progress acknowledgements often enough for this `ack_wait`, but not for a shorter one.
const ACK_WAIT_MIN: Duration = Duration::from_secs(10);

/// The key in a consumer's metadata that says where order per key holds. Without it, order holds within each replica.
pub const ORDER: &str = "mesh.order";

/// The value of [`ORDER`] with which the replicas divide the keys among themselves.
pub const ACROSS_REPLICAS: &str = "across_replicas";

const WITHIN_REPLICA: &str = "within_replica";

/// Whether the replicas divide the keys among themselves. A pinned consumer leaves all keys to one replica instead.
pub fn is_ordered_across_replicas(config: &Config) -> bool {
    order(config).is_some_and(|order| order == ACROSS_REPLICAS) && list(config, "priority_groups").is_empty()
}

/// Adds the order settings that a declaration leaves out. A stored consumer without them has no such order, so every way to
/// declare one writes them.
pub fn add_default_order(config: &mut Config, has_database: bool) {
    let metadata = config.entry("metadata").or_insert(Value::Null);
    if metadata.is_null() {
        *metadata = Config::new().into();
    }
    // Metadata of another type is refused when it is applied.
    let Some(metadata) = metadata.as_object_mut() else { return };
    metadata.entry(ORDER).or_insert(ACROSS_REPLICAS.into());
    if has_database {
        metadata.entry(KEY_ORDER).or_insert(ACROSS_SUBSCRIBERS.into());
    }
}

fn order(config: &Config) -> Option<&Value> {
    config.get("metadata")?.get(ORDER)
}

/// The violations that prevent a service from using this consumer.
pub fn consumer(config: &Config) -> Vec<Violation> {
    let mut found = Vec::new();
    let ack_policy = text(config, "ack_policy").unwrap_or("none");
    if ack_policy != "explicit" {
        found.push(Violation::new("ack_policy", format!("is {ack_policy}, not explicit")));
    }
    if let Some(most) = limit(config, "max_deliver") {
        found.push(Violation::new("max_deliver", format!("is {most}, which drops a message after it")));
    }
    if limit(config, "inactive_threshold").is_some() {
        found.push(Violation::new("inactive_threshold", "is set, which deletes an idle durable consumer"));
    }
    found.extend(ack_wait_violation(config));
    let groups = list(config, "priority_groups").len();
    match (text(config, "priority_policy").unwrap_or("none"), groups) {
        ("none", 0) | ("pinned_client", 1) => {}
        (policy, _) => found.push(Violation::new(
            "priority_policy",
            format!("is {policy} with {groups} groups, not none, or pinned_client with one group"),
        )),
    }
    if let Some(order) = order(config).filter(|order| *order != ACROSS_REPLICAS && *order != WITHIN_REPLICA) {
        found.push(Violation::new(
            "metadata",
            format!("has {ORDER} {order}, not {ACROSS_REPLICAS} or {WITHIN_REPLICA}"),
        ));
    }
    found.extend(crate::nats::subscribers::violations(config));
    if flag(config, "headers_only") {
        found.push(Violation::new("headers_only", "is set, so no event has a body"));
    }
    if text(config, "deliver_subject").is_some() {
        found.push(Violation::new("deliver_subject", "is set, and a service pulls"));
    }
    found
}

/// Checks that `ack_wait` is long enough. If `backoff` is set, the server uses its first step as `ack_wait`.
fn ack_wait_violation(config: &Config) -> Option<Violation> {
    if let Some(first) = list(config, "backoff").first().and_then(Value::as_u64).map(Duration::from_nanos) {
        let why = format!("begins with {first:?}, which makes ack_wait shorter than 10 s");
        return (first < ACK_WAIT_MIN).then(|| Violation::new("backoff", why));
    }
    let wait = duration(config, "ack_wait").filter(|wait| *wait < ACK_WAIT_MIN)?;
    Some(Violation::new("ack_wait", format!("is {wait:?}, shorter than 10 s")))
}

/// Whether a filter with wildcards matches a subject, or every subject that another filter matches.
pub fn covers(filter: &str, subject: &str) -> bool {
    let mut parts = filter.split('.').peekable();
    let mut tokens = subject.split('.');
    while let Some(part) = parts.next() {
        match (part, tokens.next()) {
            // `>` is a wildcard only as the last token.
            (">", Some(_)) if parts.peek().is_none() => return true,
            ("*", Some(token)) if token != ">" => {}
            (part, Some(token)) if part == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

/// Widens the filter for one major version of an event, `evt.DOMAIN.EVENT.vMAJOR.*`, to all of them. Other filters stay as they are.
pub fn in_any_version(filter: &str) -> String {
    match filter.split('.').collect::<Vec<_>>()[..] {
        ["evt", domain, event, _, "*"] => format!("evt.{domain}.{event}.*.*"),
        _ => filter.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn filters_match_subjects_as_the_server_does() {
        let subject = "evt.orders.order_created.v1.0";
        for filter in ["evt.>", "evt.orders.order_created.v1.*", "evt.*.*.*.*", subject] {
            assert!(covers(filter, subject), "{filter}");
        }
        for filter in
            ["evt.orders.order_created.v2.*", "evt.orders.order_created.v1", "evt.orders.>.v1", "evt.*.*.*.*.*"]
        {
            assert!(!covers(filter, subject), "{filter}");
        }
        assert!(covers("evt.>", "evt.*") && !covers("evt.*", "evt.>"));
    }

    #[test]
    fn a_filter_covers_a_pattern_only_if_it_matches_all_of_it() {
        let wanted = "evt.orders.order_created.v1.*";
        for filter in [wanted, "evt.orders.>", "evt.*.order_created.v1.*", ">"] {
            assert!(covers(filter, wanted), "{filter}");
        }
        for filter in ["", "evt.orders.order_created.v1.7", "evt.orders.order_created.v2.*", "evt.orders.*.v1", "evt.*"]
        {
            assert!(!covers(filter, wanted), "{filter:?}");
        }
    }
}
