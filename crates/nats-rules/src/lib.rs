//! What services and `meshctl` have to agree on about NATS. A service checks its consumer and buckets by these rules when it
//! starts, and `meshctl streams` checks a declaration by the same before it changes anything.
//!
//! Configurations are JSON in the form of the JetStream API: durations are nanoseconds, and an absent field has its default.

mod api;
mod bucket;
mod consumer;

use std::fmt;
use std::time::Duration;

use serde_json::{Map, Value};

pub use api::Api;
pub use bucket::{bucket, forgets_at_restart};
pub use consumer::{consumer, covers};

/// Where `meshctl doctor` asks services to reply, to see that they may not. A service expects that refusal.
pub const REPLY_PROBE: &str = "mesh.doctor.reply";

/// The configuration of a stream or a consumer.
pub type Config = Map<String, Value>;

/// A field whose value cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its name in the JetStream API.
    pub field: String,
    /// What is wrong, in a sentence that names the field.
    pub why: String,
}

impl Violation {
    /// A violation whose sentence begins with the field and goes on with `rest`.
    pub fn new(field: &str, rest: impl fmt::Display) -> Self {
        Self { field: field.to_owned(), why: format!("{field} {rest}") }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// A limit or a duration, if it is set: JetStream reads zero and negative numbers as none.
pub fn limit(config: &Config, field: &str) -> Option<u64> {
    config.get(field).and_then(Value::as_u64).filter(|limit| *limit > 0)
}

/// A duration, if it is set.
pub fn duration(config: &Config, field: &str) -> Option<Duration> {
    limit(config, field).map(Duration::from_nanos)
}

/// A text, if it is set.
pub fn text<'a>(config: &'a Config, field: &str) -> Option<&'a str> {
    config.get(field).and_then(Value::as_str).filter(|text| !text.is_empty())
}

/// Whether a flag is set.
pub fn flag(config: &Config, field: &str) -> bool {
    config.get(field) == Some(&Value::Bool(true))
}

/// The items of a list; none when it is absent.
pub fn list<'a>(config: &'a Config, field: &str) -> &'a [Value] {
    config.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}
