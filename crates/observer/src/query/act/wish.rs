//! Checks an operator's request, and turns it into a wish.

use std::collections::BTreeSet;

use flows::acts;
use flows::operator::{Subject, Wish};
use protocol::act::Edit;

use crate::error::Error;
use crate::query::filter::service_name;
use crate::view::{ActKind, ActRequest};

pub(super) fn read(request: &ActRequest, personal_fields: &BTreeSet<String>) -> Result<Wish, Error> {
    for (name, is_given) in [("key", request.key.is_some()), ("revision", request.revision.is_some())] {
        if is_given && request.flow.is_none() {
            return Err(Error::invalid(name, "it belongs to one flow, so it needs `flow`"));
        }
    }
    let body = || acts::body(request.body.as_deref().unwrap_or("{}")).map_err(|why| Error::invalid("body", why));
    let subject = match request.action {
        ActKind::Publish => Subject::Publish { event: event(request)?, body: body()? },
        ActKind::Fire => Subject::Fire { event: event(request)?, event_id: request.event_id },
        ActKind::Unschedule => Subject::Unschedule { event: event(request)?, event_id: request.event_id },
        ActKind::Correct => Subject::Correct {
            saga: required("saga", request.saga.as_ref())?,
            revision: request.revision.clone(),
            changes: edits(request)?,
            personal: personal_fields.iter().cloned().collect(),
            service: service_name(&required("service", request.service.as_ref())?)?.to_owned(),
        },
    };
    Ok(Wish::new(subject, request.key.clone(), "`key`"))
}

fn required(name: &str, value: Option<&String>) -> Result<String, Error> {
    value.cloned().ok_or_else(|| Error::invalid(name, "this action needs it"))
}

fn event(request: &ActRequest) -> Result<String, Error> {
    let event = required("event", request.event.as_ref())?;
    let unusable = || Error::invalid("event", format!("{event:?} is not like orders.order_cancelled"));
    service_name(event.split_once('.').ok_or_else(unusable)?.0)?;
    Ok(event)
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
    use serde_json::json;

    use super::*;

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
            let problem =
                read(&serde_json::from_value(request.clone()).unwrap(), &BTreeSet::new()).unwrap_err().problem();
            assert_eq!(problem.parameter.as_deref(), Some(field), "{request}");
        }
    }
}
