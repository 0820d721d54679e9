//! An event that an operator may publish, for a runtime that gets its body as JSON.

use envelope::{EncodeError, Event, EventType};
use serde_json::Value;

use crate::contract::{Contract, declare};

/// The contract of an event that is marked `offered`. [`Publishes::offers`](crate::Publishes::offers) lists them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Offer {
    /// Its type, in the current major version.
    pub event_type: EventType,
    /// The field of the body that is the ordering key.
    pub key_field: &'static str,
    /// The fields of the body that hold personal data.
    pub personal: &'static [&'static str],
    /// JSON Schema of the body.
    pub schema: Value,
    encode: fn(&str) -> Result<Encoded, OfferError>,
}

/// One occurrence of an offered event, as its Rust type writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Encoded {
    /// Its ordering key.
    pub key: String,
    /// The current major version.
    pub newest: EncodedVersion,
    /// The dual-published versions, the oldest first.
    pub older: Vec<EncodedVersion>,
}

/// One major version of an [`Encoded`] event.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EncodedVersion {
    /// Its type.
    pub event_type: EventType,
    /// Its schema's revision.
    pub revision: u16,
    /// Its body.
    pub body: Vec<u8>,
}

/// Why a body is not one of an offered event.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfferError {
    /// The event's type cannot read the body.
    #[error(transparent)]
    Unfit(#[from] serde_json::Error),
    /// No event may have such a body.
    #[error(transparent)]
    Unencodable(#[from] EncodeError),
}

impl Offer {
    /// The offer of `C`, if it is marked `offered`.
    pub fn of<C: Contract>() -> Option<Self> {
        C::OFFERED.then(|| Self {
            event_type: EventType::of::<C>(),
            key_field: C::KEY,
            personal: C::PERSONAL,
            schema: declare::<C>().schema,
            encode: encode::<C>,
        })
    }

    /// Reads a JSON body into the event's type, and encodes it in each version that is published.
    ///
    /// # Errors
    /// When the body does not fit the type, or violates the JSON profile.
    pub fn encode(&self, body: &str) -> Result<Encoded, OfferError> {
        (self.encode)(body)
    }
}

fn encode<E: Event>(body: &str) -> Result<Encoded, OfferError> {
    let event: E = serde_json::from_str(body)?;
    let mut older = Vec::new();
    for twin in E::TWINS {
        let event_type = EventType { major: twin.major(), ..EventType::of::<E>() };
        older.push(EncodedVersion { event_type, revision: twin.revision(), body: twin.encode(&event)? });
    }
    let body = envelope::encode(&event)?;
    let newest = EncodedVersion { event_type: EventType::of::<E>(), revision: E::REVISION, body };
    Ok(Encoded { key: event.key(), newest, older })
}
