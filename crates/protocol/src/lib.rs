//! The control protocol: the requests, replies and reports between tools and running services, over NATS. [`nats`] has the
//! rules for streams and consumers on which both sides agree.
//!
//! This crate is a part of the runtime and `meshctl`, and has no stable interface of its own.
//!
//! Tools never read a service's database. They send a [`Request`] as JSON to its [`endpoint`], and get one [`Reply`]. Work that takes
//! long is an [`operation`]: the service records it, any replica runs it, and the tool polls its progress.
//!
//! A request with an unknown field is refused, so that a misspelt filter cannot select everything. A reply may have unknown
//! fields, so that a tool can read a newer service. To fit the broker's `max_payload`, a reply truncates errors, bodies and
//! histories, or ends its page early.

pub mod act;
pub mod dead;
pub mod endpoint;
pub mod errors;
pub mod explain;
pub mod gap;
pub mod heartbeat;
pub mod history;
pub mod holdup;
pub mod nats;
pub mod operation;
pub mod outbox;
pub mod rebuild;
pub mod rehearsal;
mod request;
pub mod saga;
pub mod status;
pub mod subscriber;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use request::{Request, View};

/// A reply, with the process that sent it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply<T> {
    /// The name of the service.
    pub service: String,
    /// Its version.
    #[serde(default)]
    pub build: String,
    /// The replica.
    #[serde(default)]
    pub instance: Uuid,
    /// The endpoint's own fields.
    #[serde(flatten)]
    pub content: T,
}
