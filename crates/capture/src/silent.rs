//! Requests that continued a flow and published nothing, such as a webhook that came too early or too late.
//!
//! Every other step is known by its event. These are only in their service's state, each with the step that it followed. A
//! replay has the service redo a stand-in for the first event, which carries the request's id, operation and context.

use std::collections::{BTreeMap, HashSet};

use envelope::{Metadata, RawMessage, Subject};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::protocol::{Description, Part};
use crate::state::Sections;
use crate::{Flow, StoredEvent, order};

const STAND_IN: &str = "mesh_silent_request";

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct SilentRequest {
    #[serde(skip)]
    pub(crate) service: String,
    #[serde(rename = "mesh.event")]
    pub(crate) id: Uuid,
    #[serde(rename = "mesh.operation")]
    pub(crate) operation: String,
    #[serde(rename = "mesh.route")]
    pub(crate) route: String,
    /// The headers of its flow context.
    #[serde(rename = "mesh.context")]
    context: BTreeMap<String, String>,
    /// The event and the name of the service's previous [`Turn`](crate::Turn), if it had one.
    #[serde(rename = "mesh.after")]
    after: Option<(Uuid, String)>,
}

/// Whether an event only stands for a request that published none.
pub fn is_stand_in(event: &StoredEvent) -> bool {
    event.metadata().event_type.name == STAND_IN
}

/// The state of a service's part, in which each silent request names the step that it followed in place of its time.
pub fn placed_state(flow: &Flow, service: &str, subscribers: &[String], part: &Part) -> Option<Value> {
    let mut sections = Sections::of(part.state.clone());
    // Each segment of a long flow lists them all.
    let mut seen = HashSet::new();
    sections.requests.retain(|request| seen.insert(request["mesh.event"].to_string()));
    for request in sections.requests.iter_mut().filter_map(Value::as_object_mut) {
        let Some(time) = request.remove("mesh.at").and_then(|at| at.as_i64()) else { continue };
        let earlier = order::timed(flow, service, subscribers, part).into_iter().filter(|(at, _)| *at <= time);
        let previous = earlier.max_by_key(|(at, _)| *at).map(|(_, turn)| (turn.event, turn.name));
        request.insert("mesh.after".to_owned(), json!(previous));
    }
    sections.into_state()
}

impl SilentRequest {
    /// Lists those to the services that can be stepped. One that publishes since an update of the file is an ordinary step.
    pub(crate) fn all(flow: &Flow, services: &BTreeMap<String, Option<Description>>) -> Vec<Self> {
        let mut all = Vec::new();
        for (service, _) in services.iter().filter(|(_, description)| description.is_some()) {
            let requests = flow.sections(service).requests.into_iter().filter_map(|it| Self::deserialize(it).ok());
            all.extend(requests.map(|request| Self { service: service.clone(), ..request }));
        }
        all.retain(|request| flow.events.iter().all(|event| event.occurrence() != request.id));
        all
    }

    /// Whether the replay has taken the step that the request followed.
    pub(crate) fn is_due(&self, replayed: &Flow) -> bool {
        self.after.as_ref().is_none_or(|(id, name)| {
            let is_published = |event: &StoredEvent| {
                event.occurrence() == *id && event.service() == self.service && order::publishing_turn(event) == *name
            };
            replayed.delivery(&self.service, name, *id).is_some() || replayed.events.iter().any(is_published)
        })
    }

    /// None if the record cannot be written as headers.
    pub(crate) fn stand_in(&self, flow: &Flow) -> Option<StoredEvent> {
        let first = flow.events.first()?;
        let metadata = Metadata {
            id: self.id,
            occurrence_id: None,
            causation_id: None,
            hops: 0,
            event_type: format!("{}.{STAND_IN}.v1", self.service).parse().ok()?,
            source: format!("urn:mesh:{}", self.service),
            emitter: format!("{}/{}@0", self.service, self.operation),
            extensions: self.context.clone().into_iter().collect(),
            ..first.metadata().clone()
        };
        let subject = Subject::new(&metadata.event_type, &metadata.key).ok()?.to_string();
        let raw = RawMessage { subject, headers: metadata.to_headers().ok()?, body: b"{}".to_vec() };
        StoredEvent::new(raw, 0, first.stored_at()).ok()
    }

    /// Removes the request from the states of a flow.
    pub(crate) fn remove_from(&self, states: &mut BTreeMap<String, Value>) {
        let mut sections = Sections::of(states.remove(&self.service));
        sections.requests.retain(|request| request["mesh.event"] != json!(self.id));
        states.extend(sections.into_state().map(|state| (self.service.clone(), state)));
    }
}
