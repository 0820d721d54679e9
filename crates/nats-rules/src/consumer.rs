//! What a service requires of its durable consumer.

use std::time::Duration;

use serde_json::Value;

use crate::{Config, Violation, duration, flag, limit, list, text};

/// A service tells the server that it is still at work often enough for this wait, and for no shorter one.
const ACK_WAIT_MIN: Duration = Duration::from_secs(10);

/// What keeps a service from using this consumer.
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
        found.push(Violation::new("inactive_threshold", "is set, which deletes an idle durable"));
    }
    found.extend(too_impatient(config));
    let groups = list(config, "priority_groups").len();
    match (text(config, "priority_policy").unwrap_or("none"), groups) {
        ("none", 0) | ("pinned_client", 1) => {}
        (policy, _) => found.push(Violation::new(
            "priority_policy",
            format!("is {policy} with {groups} groups, not none, or pinned_client with one group"),
        )),
    }
    if flag(config, "headers_only") {
        found.push(Violation::new("headers_only", "is set, so no event has a body"));
    }
    if text(config, "deliver_subject").is_some() {
        found.push(Violation::new("deliver_subject", "is set, and a service pulls"));
    }
    found
}

/// The server puts the first step of `backoff` in the place of `ack_wait`.
fn too_impatient(config: &Config) -> Option<Violation> {
    if let Some(first) = list(config, "backoff").first().and_then(Value::as_u64).map(Duration::from_nanos) {
        let why = format!("begins with {first:?}, which makes ack_wait shorter than 10 s");
        return (first < ACK_WAIT_MIN).then(|| Violation::new("backoff", why));
    }
    let wait = duration(config, "ack_wait").filter(|wait| *wait < ACK_WAIT_MIN)?;
    Some(Violation::new("ack_wait", format!("is {wait:?}, shorter than 10 s")))
}

/// Whether a filter with wildcards takes a subject, or all that another filter takes.
pub fn covers(filter: &str, subject: &str) -> bool {
    let (mut parts, mut tokens) = (filter.split('.').peekable(), subject.split('.'));
    while let Some(part) = parts.next() {
        match (part, tokens.next()) {
            // Only at the end is it a wildcard.
            (">", Some(_)) if parts.peek().is_none() => return true,
            ("*", Some(token)) if token != ">" => {}
            (part, Some(token)) if part == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn filters_take_subjects_as_the_server_does() {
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
}
