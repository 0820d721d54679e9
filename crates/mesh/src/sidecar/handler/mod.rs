//! Subscribers whose handler is another program. `meshctl sidecar` declares them, and supplies the transport.

pub(crate) mod effects;
pub(crate) mod health;
pub(crate) mod library;
pub(crate) mod saga;

use std::collections::BTreeMap;
use std::sync::Arc;

use envelope::{EventType, TraceContext};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::handler::failure::Failure;
use crate::handler::kind::HandlerKind;
use crate::handler::options::Options;
use health::ProgramHealth;

/// A subscriber that hands each event to another program.
pub struct RemoteSubscriber {
    /// See [`Subscriber::NAME`](crate::Subscriber::NAME).
    pub name: &'static str,
    /// The event that it consumes.
    pub event: &'static EventType,
    /// The older major versions that the program reads too.
    pub older_majors: &'static [u16],
    /// The events that it may publish or schedule.
    pub publishes: Vec<EventType>,
    /// A webhook, or one of a library's kinds if it is among the subscribers of a [`Library`](library::Library).
    pub kind: HandlerKind,
    /// The settings that its author has chosen.
    pub options: Options,
    /// Whether a replay starts a copy of the program. If not, a replay sends it nothing.
    pub is_sandboxed: bool,
    /// The way to the program.
    pub transport: Box<dyn Transport>,
}

/// Sends events to a program.
pub trait Transport: Send + Sync {
    /// Sends a request, and returns the events of the reply.
    fn post(&self, post: Post) -> BoxFuture<'_, Result<Vec<ReplyEvent>, Failure>>;

    /// See [`Subscriber::probe`](crate::Subscriber::probe).
    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>>;

    /// Present if the program is the one beside this sidecar.
    fn health(&self) -> Option<&Arc<ProgramHealth>> {
        None
    }
}

/// One request to a program.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Post {
    /// The idempotency key, which is the same at every attempt.
    pub key: Uuid,
    /// A CloudEvent in the JSON format.
    pub event: String,
    /// The trace that the program continues.
    pub trace: Option<TraceContext>,
    /// Whether it follows a [`ClosedConnection`] in the same attempt, and so needs a new connection.
    pub is_resend: bool,
}

/// The context of an error on a connection that may have served an earlier request. The program may have closed it without
/// reading this one, so the runtime sends the request once more before it counts the attempt.
#[derive(Debug, thiserror::Error)]
#[error("the program closed the connection without an answer")]
pub struct ClosedConnection;

impl ClosedConnection {
    pub(crate) fn ended<T>(result: &Result<T, Failure>) -> bool {
        result.as_ref().is_err_and(|failure| failure.error().is::<Self>())
    }
}

/// An event of a reply, with its other attributes.
#[derive(Debug)]
pub struct ReplyEvent {
    /// Its type, key and body.
    pub event: RepliedEvent,
    /// The other attributes, by their names in the JSON format.
    pub extensions: BTreeMap<String, String>,
}

/// The attributes of a CloudEvent that a program decides. The runtime derives the others.
#[derive(Debug, Serialize, Deserialize)]
pub struct RepliedEvent {
    /// `<domain>.<event>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The key; by default that of the event being handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The `$id` of the schema, which ends in its revision; by default the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dataschema: Option<String>,
    /// The body.
    pub data: Box<RawValue>,
}
