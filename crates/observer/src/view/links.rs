//! A flow's ties to other flows.

use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{FlowRow, Time};

/// The flows that a flow is linked to, and the events about its key that are in other flows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Related {
    /// The flows that started it, oldest first. There are several if its key has been through a flow more than once.
    pub started_by: Vec<LinkedFlow>,
    /// The first 20 flows that it started. The list's filter `started_by` has all.
    pub started: Vec<LinkedFlow>,
    /// The number of flows that it started.
    pub started_count: u64,
    /// The latest 100 events about its key that are in other flows, in the order of the stream.
    pub elsewhere: Vec<EventElsewhere>,
    /// The value of the parameter `elsewhere` that gives the earlier ones.
    pub elsewhere_cursor: Option<String>,
}

/// The other end of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct LinkedFlow {
    /// The other flow.
    pub flow_id: Uuid,
    /// The event that started the later flow, `<domain>.<event>`.
    pub event: String,
    /// The other flow as in a list; null when it has expired.
    pub flow: Option<FlowRow>,
}

/// An event about a flow's key that belongs to another flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct EventElsewhere {
    /// Its id.
    pub id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// The service that published it.
    pub service: String,
    /// When it happened.
    pub time: Time,
    /// The body in a few words.
    pub summary: String,
    /// The flow that it belongs to.
    pub flow_id: Uuid,
    /// That flow's key.
    pub flow_key: String,
    /// That flow's kind.
    pub flow_kind: Option<String>,
}
