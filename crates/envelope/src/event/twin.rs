//! Dual publishing: older major versions of an event that are published with it while they still have consumers.

use std::fmt;

use serde::Serialize;

use crate::{EncodeError, Event, encode::encode_body};

/// The body of an older major version of the event [`Older::Newer`], dual-published for consumers that have not
/// upgraded.
///
/// It is only written: a received message of the older version is upcast and decoded as `Newer`. It is not an
/// [`Event`], so that it cannot be published alone and bypass the consumers that have upgraded.
///
/// # Examples
/// ```
/// use envelope::{Event, Lift, Older, Twin};
/// use serde::{Deserialize, Serialize};
/// use serde_json::json;
///
/// /// Version 2 renamed `trip` to `code`.
/// #[derive(Serialize, Deserialize)]
/// struct Requested {
///     code: String,
/// }
///
/// impl Event for Requested {
///     const DOMAIN: &str = "trips";
///     const NAME: &str = "trip_requested";
///     const MAJOR: u16 = 2;
///     const REVISION: u16 = 1;
///     const LIFTS: &[(u16, Lift)] = &[(1, |v1| Ok(json!({ "code": v1["trip"] })))];
///     const TWINS: &[Twin<Self>] = &[Twin::of::<RequestedV1>()];
///
///     fn key(&self) -> String {
///         self.code.clone()
///     }
/// }
///
/// #[derive(Serialize)]
/// struct RequestedV1 {
///     trip: String,
/// }
///
/// impl From<&Requested> for RequestedV1 {
///     fn from(event: &Requested) -> Self {
///         Self { trip: event.code.clone() }
///     }
/// }
///
/// impl Older for RequestedV1 {
///     type Newer = Requested;
///     const MAJOR: u16 = 1;
///     const REVISION: u16 = 1;
/// }
///
/// let v1 = Requested::TWINS[0].encode(&Requested { code: "T-1".into() }).unwrap();
/// assert_eq!(v1, br#"{"trip":"T-1"}"#);
/// ```
pub trait Older: Serialize + for<'a> From<&'a Self::Newer> {
    /// The current version of the event.
    type Newer: Event;
    /// This body's major version, below that of `Newer`.
    const MAJOR: u16;
    /// Its newest revision.
    const REVISION: u16;
}

/// An older major version that is dual-published with `E`; an entry of [`Event::TWINS`]. [`Older`] has an example.
#[doc(alias = "dual_publish")]
pub struct Twin<E> {
    major: u16,
    revision: u16,
    lower: fn(&E) -> Result<Vec<u8>, EncodeError>,
}

impl<E: Event> Twin<E> {
    /// The dual-published version whose body is an `O`.
    pub const fn of<O: Older<Newer = E>>() -> Self {
        const { assert!(O::MAJOR >= 1 && O::MAJOR < E::MAJOR, "a dual-published version must have an older major version") }
        Self { major: O::MAJOR, revision: O::REVISION, lower: lower::<O> }
    }

    /// The older major version.
    pub const fn major(&self) -> u16 {
        self.major
    }

    /// The revision of its schema that is published.
    pub const fn revision(&self) -> u16 {
        self.revision
    }

    /// Converts `event` to the older version and encodes it.
    ///
    /// # Errors
    /// As [`encode`](crate::encode).
    pub fn encode(&self, event: &E) -> Result<Vec<u8>, EncodeError> {
        (self.lower)(event)
    }
}

fn lower<O: Older>(event: &O::Newer) -> Result<Vec<u8>, EncodeError> {
    encode_body(&O::from(event))
}

/// Whether each dual-published version is listed once, the oldest first. `EventType::of` checks this at compile time.
pub(crate) const fn are_in_order<E: Event>(versions: &[Twin<E>]) -> bool {
    let mut at = 1;
    while at < versions.len() {
        if versions[at - 1].major >= versions[at].major {
            return false;
        }
        at += 1;
    }
    true
}

impl<E> fmt::Debug for Twin<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{} r{}", self.major, self.revision)
    }
}

#[cfg(test)]
mod tests;
