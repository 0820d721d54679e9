//! The event types of a mesh, with their contracts and their subscribers.

use serde::Serialize;
use utoipa::ToSchema;

/// The events that the services of a mesh publish or consume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DeclaredEvents {
    /// The events, sorted by `event`.
    pub events: Vec<DeclaredEvent>,
}

/// An event with all of its major versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DeclaredEvent {
    /// `<domain>.<event>`.
    pub event: String,
    /// The service that owns it.
    pub service: String,
    /// The subscribers, operations and timers of that service that may publish it.
    pub published_by: Vec<String>,
    /// Its major versions, newest first.
    pub versions: Vec<EventVersion>,
    /// The commands that add a subscriber to another project. Empty when no version is published.
    pub subscribe: Vec<String>,
}

/// One major version of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct EventVersion {
    /// The major version.
    pub major: u16,
    /// Whether the deployed publisher declares it. Otherwise the stream may still hold it.
    pub published: bool,
    /// Its newest schema; null when the publisher has installed none.
    pub schema: Option<EventSchema>,
    /// The subscribers that receive it.
    pub readers: Vec<EventReader>,
}

/// A subscriber of one version of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct EventReader {
    /// Its service.
    pub service: String,
    /// Its name.
    pub subscriber: String,
    /// Whether it reads a newer version, to which it converts this one.
    pub upcasts: bool,
}

/// The newest revision of one version's schema.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct EventSchema {
    /// The revision, which counts compatible changes.
    pub revision: u16,
    /// The event's meaning.
    pub description: String,
    /// The field that is its key.
    pub key: String,
    /// Whether `meshctl retire event` has retired this version.
    pub retired: bool,
    /// The fields of its body, including nested ones.
    pub fields: Vec<EventField>,
}

/// A field of an event's body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct EventField {
    /// Its path, such as `items[].sku`.
    pub path: String,
    /// Its type in a few words.
    pub form: String,
    /// Whether it is always present.
    pub required: bool,
    /// Whether it holds personal data.
    pub personal: bool,
    /// The field's meaning.
    pub description: String,
    /// The services that declare that they read it.
    pub read_by: Vec<String>,
}
