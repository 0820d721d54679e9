//! The rules for NATS configuration that services and `meshctl` share. A service checks its consumer and buckets by these rules
//! when it starts, and `meshctl streams` checks a declaration by them before it changes anything.
//!
//! Configurations are JSON in the form of the JetStream API: durations are nanoseconds, and an absent field has its default.

mod api;
mod bucket;
mod consumer;
mod credentials;
pub mod retention;
mod space;
mod subscribers;

use std::fmt;
use std::time::Duration;

use serde_json::{Map, Value};

pub use api::Api;
pub use bucket::{bucket, forgets_at_restart};
pub use consumer::{
    ACROSS_REPLICAS, ORDER, add_default_order, consumer, covers, in_any_version, is_ordered_across_replicas,
};
pub use credentials::jwt_and_seed;
pub use space::{Forecast, Usage};
pub use subscribers::{
    ACROSS_SUBSCRIBERS, AWAITED_FOR, AWAITED_PREFIX, DECLARATIONS_AGE_MAX, DeclaredSubscriber, KEY_ORDER,
    KEY_ORDER_EXCEPT, KeyOrder, REPLACED, SUBSCRIBER_PREFIX, awaited_since, replaced,
};

/// The remedy for a permission that a service's user lacks.
pub const GRANT: &str = "the operator has to repeat `meshctl secrets admit` or `secrets create`";

/// The reply subject with which `meshctl doctor` verifies that services may not reply to arbitrary subjects. A service expects
/// that permission error.
pub const REPLY_PROBE: &str = "mesh.doctor.reply";

/// The configuration of a stream or a consumer.
pub type Config = Map<String, Value>;

/// A field whose value cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its name in the JetStream API.
    pub field: String,
    /// The problem, as a sentence that names the field.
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
