//! Checks an operator's request, and turns it into the actions for each flow. Pure.

use std::collections::BTreeSet;

use control::act::{Action, Edit, Timer};
use flows::{acts, display_name};
use uuid::Uuid;

use super::selection::Target;
use crate::error::Error;
use crate::query::filter::service_name;
use crate::view::{ActKind, ActRequest};

/// A request that is well formed.
#[derive(Debug)]
pub(super) struct Wish {
    /// The service that carries it out.
    pub(super) service: String,
    /// The kind of act with its event or saga, from which the ids of the acts are derived.
    pub(super) purpose: String,
    key: Option<String>,
    subject: Subject,
}

#[derive(Debug)]
enum Subject {
    Event { event: String, body: String },
    Timer { event: String, event_id: Option<Uuid>, fires: bool },
    State { saga: String, revision: Option<String>, changes: Vec<Edit>, personal: Vec<String> },
}

impl Wish {
    pub(super) fn read(request: &ActRequest, personal_fields: &BTreeSet<String>) -> Result<Self, Error> {
        for (name, is_given) in [("key", request.key.is_some()), ("revision", request.revision.is_some())] {
            if is_given && request.flow.is_none() {
                return Err(Error::invalid(name, "it belongs to one flow, so it needs `flow`"));
            }
        }
        let subject = match request.action {
            ActKind::Publish => {
                let body = acts::body(request.body.as_deref().unwrap_or("{}"));
                Subject::Event {
                    event: required("event", request.event.as_ref())?,
                    body: body.map_err(|problem| Error::invalid("body", problem))?,
                }
            }
            ActKind::Fire | ActKind::Unschedule => Subject::Timer {
                event: required("event", request.event.as_ref())?,
                event_id: request.event_id,
                fires: request.action == ActKind::Fire,
            },
            ActKind::Correct => Subject::State {
                saga: required("saga", request.saga.as_ref())?,
                revision: request.revision.clone(),
                changes: edits(request)?,
                personal: personal_fields.iter().cloned().collect(),
            },
        };
        let (service, name) = match &subject {
            Subject::Event { event, .. } | Subject::Timer { event, .. } => (owner(event)?, event),
            Subject::State { saga, .. } => (required("service", request.service.as_ref())?, saga),
        };
        let purpose = format!("{:?} {name}", request.action);
        Ok(Self { service: service_name(&service)?.to_owned(), purpose, key: request.key.clone(), subject })
    }

    /// Refuses to publish one event in flows of several kinds, whose keys name different things.
    pub(super) fn check(&self, targets: &[Target]) -> Result<(), Error> {
        let kinds: BTreeSet<_> = targets.iter().map(|target| &target.kind).collect();
        if self.published_event().is_some() && kinds.len() > 1 {
            return Err(Error::invalid("filter", "it selects several kinds of flow: choose one kind"));
        }
        Ok(())
    }

    pub(super) fn published_event(&self) -> Option<&str> {
        if let Subject::Event { event, .. } = &self.subject { Some(event) } else { None }
    }

    pub(super) fn needs_timers(&self) -> bool {
        matches!(self.subject, Subject::Timer { .. })
    }

    /// The actions for a flow that has these timers, each with its key, or why there is none.
    pub(super) fn actions(&self, target: &Target, mut timers: Vec<Timer>) -> Result<Vec<(String, Action)>, String> {
        let key = self.key.clone().or_else(|| target.key.clone());
        let key = key.ok_or_else(|| "the flow has no event about its own key, so name the key".to_owned());
        match &self.subject {
            Subject::Event { event, body } => {
                let key = key?;
                Ok(vec![(key.clone(), Action::Publish { event: event.clone(), key, body: body.clone() })])
            }
            Subject::State { saga, revision, changes, personal } => {
                let key = key?;
                let action = Action::Correct {
                    saga: saga.clone(),
                    key: key.clone(),
                    revision: revision.clone(),
                    changes: changes.clone(),
                    personal: personal.clone(),
                };
                Ok(vec![(key, action)])
            }
            Subject::Timer { event, event_id, fires } => {
                timers.retain(|timer| event_id.is_none_or(|id| id == timer.event_id));
                timers.retain(|timer| self.key.as_ref().is_none_or(|key| *key == timer.key));
                let next = acts::next_timers(timers, event);
                if next.is_empty() {
                    return Err(format!("no {} is scheduled in the flow", display_name(event)));
                }
                Ok(next.into_iter().map(|next| on_timer(next.timer, *fires)).collect())
            }
        }
    }
}

fn on_timer(Timer { key, event_id, .. }: Timer, fires: bool) -> (String, Action) {
    (key.clone(), if fires { Action::Fire { key, event_id } } else { Action::Unschedule { key, event_id } })
}

fn required(name: &str, value: Option<&String>) -> Result<String, Error> {
    value.cloned().ok_or_else(|| Error::invalid(name, "this action needs it"))
}

/// The service that publishes an event.
fn owner(event: &str) -> Result<String, Error> {
    let unusable = || Error::invalid("event", format!("{event:?} is not like orders.order_cancelled"));
    event.split_once('.').map(|(service, _)| service.to_owned()).ok_or_else(unusable)
}

fn edits(request: &ActRequest) -> Result<Vec<Edit>, Error> {
    let mut edits = Vec::new();
    for text in &request.set {
        let unusable = || Error::invalid("set", format!("{text:?} is not like status=paid"));
        let (field, value) = text.split_once('=').ok_or_else(unusable)?;
        edits.push(acts::edit(field.trim(), Some(value.trim())).map_err(|problem| Error::invalid("set", problem))?);
    }
    for field in &request.unset {
        edits.push(acts::edit(field.trim(), None).map_err(|problem| Error::invalid("unset", problem))?);
    }
    if edits.is_empty() {
        return Err(Error::invalid("set", "set or remove at least one field"));
    }
    Ok(edits)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(request: Value) -> Result<Wish, Error> {
        Wish::read(&serde_json::from_value(request).unwrap(), &BTreeSet::new())
    }

    #[test]
    fn a_request_that_cannot_work_names_its_field() {
        let correct = |set: &[&str]| json!({ "action": "correct", "service": "trips", "saga": "trip", "set": set });
        for (request, field) in [
            (json!({ "action": "fire" }), "event"),
            (json!({ "action": "fire", "event": "TripExpired" }), "event"),
            (json!({ "action": "fire", "event": "a b.trip_expired" }), "service"),
            (json!({ "action": "fire", "event": "trips.trip_expired", "filter": "state=late", "key": "k" }), "key"),
            (json!({ "action": "publish", "event": "trips.stopped", "body": "[]" }), "body"),
            (json!({ "action": "publish", "event": "trips.stopped", "body": r#"{"to":"[masked]"}"# }), "body"),
            (correct(&[]), "set"),
            (correct(&["status"]), "set"),
            (correct(&["traveller=[masked]"]), "set"),
        ] {
            let problem = read(request.clone()).unwrap_err().problem();
            assert_eq!(problem.parameter.as_deref(), Some(field), "{request}");
        }
    }

    #[test]
    fn an_event_is_published_only_in_one_kind_of_flow_and_under_a_known_key() {
        let wish = read(json!({ "action": "publish", "event": "trips.stopped" })).unwrap();
        let of_kind = |kind: &str| Target { kind: Some(kind.to_owned()), ..Target::default() };
        assert!(wish.check(&[of_kind("trip"), of_kind("trip")]).is_ok());
        assert!(wish.check(&[of_kind("trip"), of_kind("tour")]).is_err());
        assert!(wish.actions(&of_kind("trip"), Vec::new()).is_err());
    }
}
