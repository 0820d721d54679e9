//! The [`Event`] trait, and event type names.

mod twin;

use std::{fmt, str::FromStr};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::encode::{EncodeError, encode_body};
pub use twin::{Older, Twin};

/// An upcast: converts a body of major version `n` to major version `n + 1`.
///
/// It must be pure (no clock, randomness or look-ups), so that a stored event always upcasts to the same value. The
/// error names what could not be converted.
#[doc(alias = "upcast")]
pub type Lift = fn(Value) -> Result<Value, String>;

/// An event: an immutable record of something that happened, owned by one service.
///
/// `DOMAIN` and `NAME` are persistent: they are in every stored message, subject and permission. Renaming the Rust type
/// changes nothing on the wire; changing either of these defines a different event.
///
/// Most projects use `#[derive(Event)]` from the crate `contracts` instead of implementing this by hand.
///
/// # Examples
/// ```
/// use envelope::Event;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct TripRequested {
///     trip: String,
/// }
///
/// impl Event for TripRequested {
///     const DOMAIN: &str = "trips";
///     const NAME: &str = "trip_requested";
///     const MAJOR: u16 = 1;
///     const REVISION: u16 = 1;
///
///     fn key(&self) -> String {
///         self.trip.clone()
///     }
/// }
///
/// assert_eq!(envelope::event_type::<TripRequested>(), "trips.trip_requested.v1");
/// assert_eq!(envelope::encode(&TripRequested { trip: "T-1".into() }).unwrap(), br#"{"trip":"T-1"}"#);
/// ```
pub trait Event: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The owning service, e.g. `orders`. A [token](is_token).
    const DOMAIN: &'static str;
    /// The event's name, in the past tense, e.g. `order_created`. A [token](is_token).
    const NAME: &'static str;
    /// The major version, 1 to 999. A breaking change needs a new one, which gets its own subject.
    const MAJOR: u16;
    /// The revision, which counts additive changes within the major version.
    const REVISION: u16;
    /// The upcasts `(n, upcast)` from older major versions, one for each step up to `MAJOR`.
    const LIFTS: &'static [(u16, Lift)] = &[];
    /// Older major versions that are dual-published while they still have consumers, the oldest first. Publishing the
    /// event publishes these too.
    const TWINS: &'static [Twin<Self>] = &[];
    /// The field that holds the [key](Self::key). Its name tells order 1 from user 1. By default it is looked up in each body.
    const KEY_FIELD: Option<&'static str> = None;
    /// Whether it begins a flow.
    const IS_ENTRY: bool = false;
    /// The fields of the body that hold personal data. A saga's fields of these names expire after its end.
    const PERSONAL_FIELDS: &'static [&'static str] = &[];

    /// The ordering key: the entity that the event is about. Order is guaranteed between events of one key.
    fn key(&self) -> String;

    /// The JSON Schema of this type, from which `meshctl sync` learns which fields a subscriber reads. `#[derive(Event)]`
    /// provides it.
    fn body_schema() -> Option<Value> {
        None
    }
}

/// The largest major version: its subject token is `v` and at most three digits.
const MAJOR_MAX: u16 = 999;

/// Whether `text` is a valid domain or event name: `^[a-z][a-z0-9_]{0,31}$`.
pub const fn is_token(text: &str) -> bool {
    let bytes = text.as_bytes();
    if bytes.is_empty() || bytes.len() > 32 || !bytes[0].is_ascii_lowercase() {
        return false;
    }
    let mut at = 1;
    while at < bytes.len() {
        if !(bytes[at].is_ascii_lowercase() || bytes[at].is_ascii_digit() || bytes[at] == b'_') {
            return false;
        }
        at += 1;
    }
    true
}

/// The CloudEvents type of an event, written `<domain>.<event>.v<major>`.
///
/// # Examples
/// ```
/// let event_type: envelope::EventType = "trips.trip_requested.v2".parse().unwrap();
/// assert_eq!((event_type.qualified_name().as_str(), event_type.major), ("trips.trip_requested", 2));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventType {
    /// The owning service.
    pub domain: String,
    /// The event's name, such as `order_created`.
    pub name: String,
    /// The major version.
    pub major: u16,
}

/// Why a text or a triple is not an event type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventTypeError {
    /// Not three parts divided by dots.
    #[error("{0:?} is not of the form <domain>.<event>.v<major>")]
    Shape(String),
    /// Domain or event name outside `^[a-z][a-z0-9_]{{0,31}}$`.
    #[error("{0:?} is not a name: it must match ^[a-z][a-z0-9_]{{0,31}}$")]
    Token(String),
    /// Version token outside `^v[1-9][0-9]{{0,2}}$`.
    #[error("{0:?} is not a major version: it must be v1 to v999")]
    Major(String),
}

impl EventType {
    /// The type of `E`. A name outside the grammar does not compile.
    pub fn of<E: Event>() -> Self {
        const { assert!(is_token(E::DOMAIN), "DOMAIN is not a token, see is_token") }
        const { assert!(is_token(E::NAME), "NAME is not a token, see is_token") }
        const { assert!(E::MAJOR >= 1 && E::MAJOR <= MAJOR_MAX, "MAJOR must be 1 to 999") }
        const { assert!(twin::are_in_order::<E>(E::TWINS), "TWINS must be listed once each, the oldest first") }
        Self { domain: E::DOMAIN.to_owned(), name: E::NAME.to_owned(), major: E::MAJOR }
    }

    /// A type from its parts, checked.
    pub fn new(domain: &str, name: &str, major: u16) -> Result<Self, EventTypeError> {
        let event_type = Self { domain: domain.to_owned(), name: name.to_owned(), major };
        event_type.check()?;
        Ok(event_type)
    }

    /// Checks the grammar again, for values whose public fields were filled in by hand.
    pub fn check(&self) -> Result<(), EventTypeError> {
        for token in [&self.domain, &self.name] {
            if !is_token(token) {
                return Err(EventTypeError::Token(token.clone()));
            }
        }
        if self.major == 0 || self.major > MAJOR_MAX {
            return Err(EventTypeError::Major(format!("v{}", self.major)));
        }
        Ok(())
    }

    /// The name of the event without its version, `<domain>.<event>`.
    pub fn qualified_name(&self) -> String {
        format!("{}.{}", self.domain, self.name)
    }

    /// Whether both name the same event, whatever their major versions.
    pub fn same_event(&self, other: &Self) -> bool {
        self.domain == other.domain && self.name == other.name
    }
}

/// The type of `E` as text, e.g. `orders.order_created.v1`.
pub fn event_type<E: Event>() -> String {
    EventType::of::<E>().to_string()
}

/// Parses a version token, `v1` to `v999` without leading zeros.
pub(crate) fn parse_major(token: &str) -> Result<u16, EventTypeError> {
    let refused = || EventTypeError::Major(token.to_owned());
    let digits = token.strip_prefix('v').ok_or_else(refused)?;
    let plain = digits.bytes().all(|b| b.is_ascii_digit()) && !digits.starts_with('0');
    match digits.parse() {
        Ok(major) if plain && major <= MAJOR_MAX => Ok(major),
        _ => Err(refused()),
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.v{}", self.domain, self.name, self.major)
    }
}

impl FromStr for EventType {
    type Err = EventTypeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split('.');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(domain), Some(name), Some(version), None) => Self::new(domain, name, parse_major(version)?),
            _ => Err(EventTypeError::Shape(text.to_owned())),
        }
    }
}

/// Serialises an event's body: JSON within the profile, without nulls.
///
/// # Errors
/// When the event cannot be serialised or the result breaks the profile, e.g. text with NUL or more than
/// [`BODY_BYTES_MAX`](crate::BODY_BYTES_MAX) bytes.
pub fn encode<E: Event>(event: &E) -> Result<Vec<u8>, EncodeError> {
    encode_body(event)
}

#[cfg(test)]
mod tests;
