//! The protocol with which `meshctl` reads the observer's index over NATS.
//!
//! The observer only finds flows and returns their events. The caller derives their timelines and asks the services, as it does
//! for events from the stream. No request leaves state behind, so any replica can answer the next one.
//!
//! Each reply is the JSON of a `Result<T, String>`. The [`Status`] is one message. Any other reply begins with its length in
//! eight big-endian bytes, and takes as many messages as NATS's `max_payload` requires.

use std::collections::BTreeSet;

use envelope::{Metadata, Timestamp, headers};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::event::RecordedEvent;
use crate::links::{Link, Links};

/// The subject on which the observer answers.
pub const SUBJECT: &str = "mesh.ctl.mesh-observer.index";

/// A request to the observer.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Asks for the [`Status`].
    Status,
    /// Reads the index.
    Read {
        /// The stream sequence that the observer must have reached. Later events are left out.
        up_to: u64,
        /// The part to read.
        query: Query,
    },
}

/// A part of the index. A cursor is the `next` of the previous page.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// A [`FlowPage`] of the flows that may match.
    Flows(Filter, Option<FlowCursor>),
    /// An [`EventPage`] of the events of these flows.
    Events(Vec<Uuid>, Option<EventCursor>),
    /// An [`EventPage`] of the events about this key in other flows than its own, and in its own if it has started several.
    AboutKey(String, Option<EventCursor>),
    /// A map from each flow that this key has started to the name of its first event.
    StartedWith(String),
    /// The [`Relations`] of these flows.
    Relations(Vec<Uuid>),
    /// A map from each of these flows to the key that started it.
    Keys(Vec<Uuid>),
}

/// The start and the id of a page's last flow.
pub type FlowCursor = (Timestamp, Uuid);
/// The flow and the stream sequence of a page's last event.
pub type EventCursor = (Uuid, u64);

/// How current and how complete the index is.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Status {
    /// The last stream sequence that it includes.
    pub sequence: u64,
    /// It has dropped the flows that ended before this time.
    pub kept_since: Timestamp,
    /// Whether some flows still have the state that earlier declarations gave them.
    pub is_rederiving: bool,
}

/// Selects flows by what the observer knows of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// Only flows that began since then.
    pub since: Timestamp,
    /// Also flows that began earlier, and have had an event since then.
    pub includes_earlier: bool,
    /// Only flows in one of these states.
    pub states: Vec<String>,
    /// Only flows with an anomaly.
    pub anomalous: bool,
    /// Only flows with this event, by its qualified or its display name.
    pub event: Option<String>,
    /// Allows the observer to leave out the flows that were resting and on time when it last asked the services.
    pub may_skip_resting: bool,
    /// Leaves out the flows of no known kind that have one of these events.
    pub covering_events: BTreeSet<String>,
}

/// Some of the flows that may match a [`Filter`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FlowPage {
    /// The stream sequence of each flow's first event, and its id.
    pub flows: Vec<(u64, Uuid)>,
    /// The number of open flows that were left out for their age. The pages' numbers add up.
    pub earlier: usize,
    /// The number of flows that all pages leave out because they rest.
    pub resting: u64,
    /// Where the next page begins.
    pub next: Option<FlowCursor>,
}

/// Some events.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EventPage {
    /// The events of one flow are in stream order.
    pub events: Vec<IndexedEvent>,
    /// Where the next page begins.
    pub next: Option<EventCursor>,
}

/// A message of the stream, with its [placement](crate::links::Placement).
#[derive(Debug, Serialize, Deserialize)]
pub struct IndexedEvent {
    /// The flow that it belongs to.
    pub flow_id: Uuid,
    /// The flow of its cause, if that is another.
    pub cause_flow: Option<Uuid>,
    /// Its stream sequence.
    pub stream_sequence: u64,
    /// When the stream stored it.
    pub stored_at: Timestamp,
    /// Its headers as they were published.
    pub headers: Vec<(String, String)>,
    /// Its body, in Base64.
    pub body: String,
}

/// How some flows are linked with others.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Relations {
    /// The links from and to the flows, and those that were made under their headers, oldest first.
    pub links: Vec<Link>,
    /// The id and the flow of each event whose header names another flow.
    pub moved: Vec<(Uuid, Uuid)>,
    /// The started flows that are not open. The index may have dropped their events.
    pub finished: Vec<Uuid>,
}

impl Relations {
    /// Adds the links and the placements to `links`.
    pub fn restore(&self, links: &mut Links) {
        for link in &self.links {
            links.add(link);
        }
        for (event_id, flow_id) in &self.moved {
            links.restore(*event_id, *flow_id);
        }
    }
}

impl Link {
    /// An event that answers the steps of the starter as the one that made the link did, which may have expired.
    pub fn stand_in(&self, now: Timestamp) -> Option<RecordedEvent> {
        let metadata = Metadata {
            id: self.event_id,
            source: String::new(),
            event_type: format!("{}.v1", self.event).parse().ok()?,
            time: now,
            key: self.flow_id.to_string(),
            revision: 1,
            correlation_id: self.flow_id,
            causation_id: self.caused_by,
            sequence: 0,
            emitter: String::new(),
            hops: 0,
            trace: None,
            occurrence_id: None,
            extensions: vec![(headers::CE_STARTEDBY.to_owned(), self.started_by.to_string())],
        };
        Some(RecordedEvent::from_parts(0, now, metadata, b""))
    }
}
