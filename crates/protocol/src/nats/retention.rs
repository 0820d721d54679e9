//! The entries that `meshctl streams retain` keeps in the metadata of a stream.
//!
//! While a consumer is far behind, `max_age` is *extended* beyond the declared age, which an entry then remembers. Another entry for
//! each consumer has the sequences that it is known not to have missed.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use crate::nats::{Config, duration};

const PREFIX: &str = "mesh.retention.";
const DECLARED_AGE: &str = "mesh.retention.declared_age";
const SETTLED_PREFIX: &str = "mesh.retention.settled.";

/// The `max_age` without any extension; `None` is for ever.
pub fn declared_age(config: &Config) -> Option<Duration> {
    let max_age = duration(config, "max_age")?;
    let declared = entry(config, DECLARED_AGE).and_then(|nanos| nanos.parse().ok()).map(Duration::from_nanos);
    // Somebody may have lowered `max_age` by hand since.
    Some(declared.map_or(max_age, |declared| declared.min(max_age)))
}

/// By how much `max_age` exceeds the declared age.
pub fn extension(config: &Config) -> Duration {
    duration(config, "max_age").unwrap_or_default().saturating_sub(declared_age(config).unwrap_or_default())
}

/// Sets `max_age` to `wanted`, or to the declared age if that is longer.
pub fn keep_for(config: &mut Config, wanted: Duration) {
    let Some(declared) = declared_age(config) else { return };
    config.insert("max_age".to_owned(), json!(u64::try_from(wanted.max(declared).as_nanos()).unwrap_or(u64::MAX)));
    if wanted > declared {
        set_entry(config, DECLARED_AGE.to_owned(), declared.as_nanos().to_string().into());
    } else {
        remove_entries(config, DECLARED_AGE);
    }
}

/// The stream sequences among which the consumer has settled all its events.
pub fn settled(config: &Config, consumer: &str) -> Option<Range<u64>> {
    let (start, end) = entry(config, &format!("{SETTLED_PREFIX}{consumer}"))?.split_once("..")?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

/// Replaces what [`settled`] reads, for all consumers.
pub fn set_settled<'a>(config: &mut Config, consumers: impl IntoIterator<Item = (&'a str, Range<u64>)>) {
    remove_entries(config, SETTLED_PREFIX);
    for (consumer, Range { start, end }) in consumers {
        set_entry(config, format!("{SETTLED_PREFIX}{consumer}"), format!("{start}..{end}").into());
    }
}

/// Gives a declaration the extension and the entries of the live stream, which an update would otherwise remove. A declaration that
/// lowers the age gets no extension, so that it is judged by what it would delete.
pub fn carry_over(declared: &mut Config, live: &Config) {
    let entries = live.get("metadata").and_then(Value::as_object).into_iter().flatten();
    for (key, value) in entries.filter(|(key, _)| key.starts_with(PREFIX) && *key != DECLARED_AGE) {
        set_entry(declared, key.clone(), value.clone());
    }
    if !extension(live).is_zero() && declared_age(declared) >= declared_age(live) {
        keep_for(declared, duration(live, "max_age").unwrap_or_default());
    }
}

fn entry<'a>(config: &'a Config, key: &str) -> Option<&'a str> {
    config.get("metadata")?.get(key)?.as_str()
}

fn set_entry(config: &mut Config, key: String, value: Value) {
    let metadata = config.entry("metadata").or_insert(Value::Null);
    if metadata.is_null() {
        *metadata = json!({});
    }
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.insert(key, value);
    }
}

fn remove_entries(config: &mut Config, prefix: &str) {
    if let Some(metadata) = config.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|key, _| !key.starts_with(prefix));
    }
}
