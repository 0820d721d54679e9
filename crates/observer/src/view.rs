//! The data that the JSON API returns and the pages are rendered from.
//!
//! Events are named `<domain>.<event>` throughout, with their major version only in fields called `event_type`.

mod act;
mod dead;
mod events;
mod flow;
mod links;
mod mesh;
mod subscriber;

use envelope::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

pub use act::*;
pub use dead::*;
pub use events::*;
pub use flow::*;
pub use links::*;
pub use mesh::*;
pub use subscriber::*;

/// An instant in RFC 3339, in UTC and with milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[schema(value_type = String, format = DateTime)]
pub struct Time(pub Timestamp);

/// How current the read model is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Status {
    /// Whether it follows the stream.
    pub state: Freshness,
    /// The last stream sequence that it holds.
    pub sequence: u64,
    /// Messages in the stream after that one.
    pub behind: u64,
    /// When the stream was last read or found unchanged.
    pub read_at: Option<Time>,
    /// The error that keeps it from following the stream.
    pub error: Option<String>,
    /// The last time that it was rebuilt.
    pub reset: Option<Reset>,
}

/// Whether the read model follows the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Freshness {
    /// It is at most a moment behind.
    Live,
    /// It is reading a backlog, so flows may look less advanced than they are.
    CatchingUp,
    /// The stream cannot be read.
    NatsDown,
    /// The observer's database cannot be written.
    DatabaseDown,
}

/// A rebuild of the read model from the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Reset {
    /// When it began.
    pub at: Time,
    /// `stream_recreated`, `stream_restored` or `requested`.
    pub reason: String,
}

/// A header of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Header {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

/// An error, as RFC 9457 describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Problem {
    /// The HTTP status.
    pub status: u16,
    /// Its reason phrase.
    pub title: String,
    /// A description of the error.
    pub detail: String,
    /// The parameter or field that a 400 is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameter: Option<String>,
}
