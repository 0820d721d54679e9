//! The JSON requests that `meshctl` sends to a service over NATS, at `mesh.ctl.<service>.<endpoint>`, and their
//! replies.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::{Delivery, StoredEvent, state};

/// The endpoint that every running service has. It only reads.
pub const CAPTURE: &str = "capture";
/// Set to `replay` for the services of a sandbox.
pub const SANDBOX_VARIABLE: &str = "MESH_SANDBOX";
/// Holds the name of a service's database in a sandbox. The service refuses to work on any other.
#[doc(hidden)]
pub const SANDBOX_DATABASE_VARIABLE: &str = "MESH_SANDBOX_DATABASE";
/// Set while `explore` runs the demo requests. It lists the only outside calls that are made, as `<service>/<subscriber>` with commas
/// between them.
pub const REAL_CALLS_VARIABLE: &str = "SAGAMESH_REAL_CALLS";
/// The error of any other call.
pub const CALL_NOT_ALLOWED: &str = "explore has not been allowed to make this outside call";
/// Flows in one [`CaptureRequest`].
pub const FLOWS_MAX: usize = 200;
/// How a [`Reply::Failed`] begins when an operation has refused its request, with a status of 400 to 499.
pub const REFUSED: &str = "the request was refused";
/// The error of a delivery that needs an outside call which was not captured.
pub const NO_CALL_RESULT: &str = "the capture has no result of this call, and a replay makes none";

/// Asks what a service read and did for some flows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CaptureRequest {
    /// The events of each flow.
    pub flows: Vec<Vec<StoredEvent>>,
}

/// The answer to a [`CaptureRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CaptureReply {
    /// The build that answered.
    pub build: String,
    /// The names of its subscribers.
    pub subscribers: Vec<String>,
    /// One for each flow, in the order of the request.
    pub flows: Vec<Part>,
}

/// One service's part in one flow.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Part {
    /// The state that its handlers read.
    #[serde(default, serialize_with = "state::serialize_optional", deserialize_with = "state::deserialize_optional")]
    pub state: Option<Value>,
    /// Why that could not be exported.
    pub state_error: Option<String>,
    /// Every delivery to its subscribers, with the time of its transaction where that is known. Times are microseconds
    /// by the clock of the service's database, and are only compared with each other.
    pub deliveries: Vec<(Delivery, Option<i64>)>,
    /// Its events in the flow, as far as its outbox still has them.
    pub published: Vec<Published>,
    /// The last `ce-sequence` that it has given to the key of the flow's first event, or 0. It tells whether the stream can have
    /// further events of this service about that key.
    pub last_sequence: Option<u64>,
}

/// An event as its publisher's outbox remembers it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Published {
    /// Its id.
    pub id: Uuid,
    /// Its stream sequence.
    pub sequence: u64,
    /// The time just before its commit, while its transaction held its locks.
    pub at: i64,
}

/// A command to a service in a sandbox. The service replies once the events that it published are in the stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Report its subscribers and timers.
    Describe,
    /// Make its tables hold this exported state.
    Import(#[serde(with = "state")] Value),
    /// Redo the request or timer that published this event of its own.
    Redo(Box<StoredEvent>),
    /// Deliver an event to one subscriber.
    Deliver {
        /// The event.
        event: Box<StoredEvent>,
        /// The subscriber that receives it.
        subscriber: String,
        /// Whether it may have been delivered before.
        again: bool,
        /// Stop after one failed attempt; otherwise retries follow each other without a pause.
        once: bool,
    },
}

/// The reply to a [`Request`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// To [`Request::Describe`].
    Described(Description),
    /// The state was imported, or the event redone.
    Done,
    /// The service does not know how to redo the event.
    Unknown,
    /// How the delivery ended.
    Delivered(Delivery),
    /// Why it could not be done.
    Failed(String),
}

/// The description of a service that a replay needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its build.
    pub build: String,
    /// Each subscriber's name, and the event types that it reads.
    pub subscribers: Vec<(String, Vec<String>)>,
    /// The names of its timers.
    pub timers: Vec<String>,
    /// Whether it exports and imports state.
    pub has_state: bool,
}
