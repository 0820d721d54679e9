//! The entries of a consumer's metadata that concern the service's subscribers: which ones are declared, and which of them keep
//! a key's order together.
//!
//! They are part of the consumer, so that they change in one step with its filters, and every build of the service reads the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::nats::{Config, Violation};

/// The key in a consumer's metadata that says for which subscribers a waiting delivery holds back its key.
pub const KEY_ORDER: &str = "mesh.key_order";

/// The value of [`KEY_ORDER`] with which a waiting delivery holds back its key for every subscriber.
pub const ACROSS_SUBSCRIBERS: &str = "across_subscribers";

const WITHIN_SUBSCRIBER: &str = "within_subscriber";

/// The key that lists, separated by commas, the subscribers that opt out of [`ACROSS_SUBSCRIBERS`].
pub const KEY_ORDER_EXCEPT: &str = "mesh.key_order.except";

/// Begins the key of a [`DeclaredSubscriber`]. Its name follows.
pub const SUBSCRIBER_PREFIX: &str = "mesh.subscriber.";

/// Begins the key of a subscriber that a rollout adds. Its name follows. The value is a time in RFC 3339, until which the
/// subscriber has its place in the [`KeyOrder`] even if no replica has its code.
pub const AWAITED_PREFIX: &str = "mesh.awaited.";

/// How long a new subscriber's keys wait for its first replica. Kubernetes gives a rollout ten minutes to pull and start an image.
/// Without a limit, a rollout that was abandoned would stop those keys for good.
pub const AWAITED_FOR: Duration = Duration::from_mins(15);

/// The key that lists, separated by commas, the subscribers that were replaced on purpose, and not renamed by mistake.
pub const REPLACED: &str = "mesh.replaced";

/// A replica delivers a message by declarations that it read at most this long before the message arrived. So a subscriber gets
/// every event that is published this long after its declaration.
pub const DECLARATIONS_AGE_MAX: Duration = Duration::from_secs(1);

/// Says which subscribers of a service handle a key's events in one order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyOrder {
    /// Whether the consumer has [`ACROSS_SUBSCRIBERS`].
    pub is_across_subscribers: bool,
    /// The names in [`KEY_ORDER_EXCEPT`].
    pub except: BTreeSet<String>,
}

impl KeyOrder {
    /// Reads the setting of a consumer.
    pub fn of(config: &Config) -> Self {
        Self {
            is_across_subscribers: entry(config, KEY_ORDER) == Some(ACROSS_SUBSCRIBERS),
            except: names(config, KEY_ORDER_EXCEPT),
        }
    }

    /// Whether the subscriber waits for the others that are included, and they for it.
    pub fn includes(&self, subscriber: &str) -> bool {
        self.is_across_subscribers && !self.except.contains(subscriber)
    }

    /// Whether the service keeps its order across subscribers, and this one has opted out.
    pub fn excludes(&self, subscriber: &str) -> bool {
        self.is_across_subscribers && self.except.contains(subscriber)
    }
}

/// A subscriber that is owed its events until it is retired, whether or not a running build has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredSubscriber {
    /// Its event, as `domain.event`.
    pub event: String,
    /// The major versions that it reads.
    pub majors: Vec<u16>,
    /// The first stream sequence that the consumer had not delivered when the subscriber was added to it. `None` if the consumer
    /// has always delivered to it, as far as is known.
    pub since: Option<u64>,
}

impl DeclaredSubscriber {
    /// The subscribers that a consumer declares, by name. An entry that cannot be read is a violation of [`crate::nats::consumer`].
    pub fn all(config: &Config) -> BTreeMap<String, Self> {
        entries(config).filter_map(|(name, value)| Some((name.to_owned(), Self::parse(value)?))).collect()
    }

    /// The consumer filter that delivers its event in every major version.
    pub fn filter(&self) -> String {
        format!("evt.{}.*.*", self.event)
    }

    /// The filters for the major versions that it reads. A consumer of an earlier release has only these.
    pub fn filters(&self) -> Vec<String> {
        self.majors.iter().map(|major| format!("evt.{}.v{major}.*", self.event)).collect()
    }

    /// The value of its entry. NATS allows only text in metadata.
    pub fn to_value(&self) -> Value {
        let mut fields = json!({ "event": self.event, "majors": self.majors });
        if let Some(since) = self.since {
            fields["since"] = since.into();
        }
        fields.to_string().into()
    }

    fn parse(value: &Value) -> Option<Self> {
        let fields: Value = serde_json::from_str(value.as_str()?).ok()?;
        let event = fields.get("event")?.as_str().filter(|event| event.split('.').count() == 2)?;
        let majors = fields.get("majors")?.as_array().filter(|majors| !majors.is_empty())?;
        let majors = majors.iter().map(|major| u16::try_from(major.as_u64()?).ok()).collect::<Option<_>>()?;
        Some(Self { event: event.to_owned(), majors, since: fields.get("since").and_then(Value::as_u64) })
    }
}

/// For how long a subscriber has been awaited. `None` if no rollout has added it, or that rollout's time is over.
pub fn awaited_since(config: &Config, subscriber: &str, now: OffsetDateTime) -> Option<Duration> {
    let until = OffsetDateTime::parse(entry(config, &format!("{AWAITED_PREFIX}{subscriber}"))?, &Rfc3339).ok()?;
    (now < until).then(|| AWAITED_FOR.saturating_sub((until - now).unsigned_abs()))
}

/// The names in a consumer's [`REPLACED`].
pub fn replaced(config: &Config) -> BTreeSet<String> {
    names(config, REPLACED)
}

/// The entries that a service cannot read.
pub(crate) fn violations(config: &Config) -> Vec<Violation> {
    let mut found = Vec::new();
    let order = config.get("metadata").and_then(|metadata| metadata.get(KEY_ORDER));
    if let Some(order) = order.filter(|order| *order != ACROSS_SUBSCRIBERS && *order != WITHIN_SUBSCRIBER) {
        let why = format!("has {KEY_ORDER} {order}, not {ACROSS_SUBSCRIBERS} or {WITHIN_SUBSCRIBER}");
        found.push(Violation::new("metadata", why));
    }
    let except = config.get("metadata").and_then(|metadata| metadata.get(KEY_ORDER_EXCEPT));
    if let Some(except) = except.filter(|except| !except.is_string()) {
        let why = format!("has {KEY_ORDER_EXCEPT} {except}, not one string of names with commas between them");
        found.push(Violation::new("metadata", why));
    }
    for (name, value) in entries(config).filter(|(_, value)| DeclaredSubscriber::parse(value).is_none()) {
        let why = format!("has {SUBSCRIBER_PREFIX}{name} {value}, which names no event and major versions");
        found.push(Violation::new("metadata", why));
    }
    found
}

fn entry<'a>(config: &'a Config, key: &str) -> Option<&'a str> {
    config.get("metadata")?.get(key)?.as_str()
}

fn names(config: &Config, key: &str) -> BTreeSet<String> {
    let names = entry(config, key).unwrap_or_default().split(',').map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The name and the value of each subscriber's entry.
fn entries(config: &Config) -> impl Iterator<Item = (&str, &Value)> {
    let metadata = config.get("metadata").and_then(Value::as_object).into_iter().flatten();
    metadata.filter_map(|(key, value)| Some((key.strip_prefix(SUBSCRIBER_PREFIX)?, value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_metadata(metadata: Value) -> Config {
        Config::from_iter([("metadata".to_owned(), metadata)])
    }

    #[test]
    fn only_the_listed_subscribers_opt_out_and_only_of_a_setting_that_is_on() {
        let on = with_metadata(json!({ KEY_ORDER: ACROSS_SUBSCRIBERS, KEY_ORDER_EXCEPT: " mail, audit,," }));
        let order = KeyOrder::of(&on);
        assert_eq!(["mail", "audit", "issue", ""].map(|name| order.includes(name)), [false, false, true, true]);
        assert!(order.excludes("mail") && !order.excludes("issue"));
        let off = KeyOrder::of(&with_metadata(json!({ KEY_ORDER_EXCEPT: "mail" })));
        assert!(!off.includes("issue") && !off.excludes("mail"));
    }

    #[test]
    fn a_declared_subscriber_reads_back_equal_and_has_a_filter_for_each_major() {
        for since in [None, Some(u64::MAX)] {
            let declared = DeclaredSubscriber { event: "feed.withdrawn".to_owned(), majors: vec![1, 2], since };
            let config = with_metadata(json!({ "mesh.subscriber.a.b": declared.to_value(), "other": "x" }));
            assert_eq!(declared.filters(), ["evt.feed.withdrawn.v1.*", "evt.feed.withdrawn.v2.*"]);
            assert_eq!(DeclaredSubscriber::all(&config), BTreeMap::from([("a.b".to_owned(), declared)]));
            assert_eq!(violations(&config), []);
        }
    }

    #[test]
    fn a_subscriber_is_awaited_for_fifteen_minutes() {
        let config = with_metadata(json!({ "mesh.awaited.audit": "2030-01-01T12:15:00.000Z" }));
        let since = |name, time: &str| {
            let now = OffsetDateTime::parse(&format!("2030-01-01T{time}Z"), &Rfc3339).unwrap();
            awaited_since(&config, name, now).map(|since| since.as_secs())
        };
        let times = ["11:59:00", "12:00:40", "12:15:00"];
        assert_eq!(times.map(|time| since("audit", time)), [Some(0), Some(40), None]);
        assert_eq!(since("mail", "12:00:40"), None);
    }

    #[test]
    fn an_entry_that_cannot_be_read_is_named() {
        for (key, value) in [
            (KEY_ORDER, json!("across_subscriber")),
            (KEY_ORDER_EXCEPT, json!(["mail"])),
            ("mesh.subscriber.a", json!("feed.withdrawn")),
            ("mesh.subscriber.a", json!(r#"{"event":"withdrawn","majors":[1]}"#)),
            ("mesh.subscriber.a", json!(r#"{"event":"feed.withdrawn","majors":[]}"#)),
            ("mesh.subscriber.a", json!(r#"{"event":"feed.withdrawn","majors":[65536]}"#)),
        ] {
            let found = violations(&with_metadata(json!({ key: value })));
            assert!(matches!(&found[..], [only] if only.why.contains(key)), "{value}: {found:?}");
        }
    }
}
