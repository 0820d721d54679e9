//! Finds the missing inputs that may have caused a difference. The replay then cannot tell whether the code has changed.

use serde::Serialize;

use crate::compare::redrawn_values;
use crate::protocol::NO_CALL_RESULT;
use crate::{Difference, Flow, GapCause, Header, Services};

/// An input of the first step that differs, which the capture does not have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Missing {
    /// The input.
    pub what: String,
    /// How to have it in the next capture.
    pub remedy: String,
}

impl Missing {
    /// Both texts are phrases that follow a label in the report.
    pub fn new(what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { what: what.into(), remedy: remedy.into() }
    }

    /// Finds a value that a handler draws at random, and that a later request of the flow carries. In a replay, that request asks
    /// for something that does not exist.
    pub fn random_id(captured: &Flow, replayed: &Flow) -> Option<Self> {
        let requests = Vec::from_iter(captured.states.keys().flat_map(|service| captured.sections(service).requests));
        let is_carried = |id: &str| {
            let has_word = |text: String| text.split(['"', ':', ',', '[', ']', '}']).any(|word| word == id);
            requests.iter().any(|request| has_word(request.to_string()))
        };
        let (event, name, id) = redrawn_values(captured, replayed).into_iter().find(|(.., id)| is_carried(id))?;
        let handler = format!("{}/{}", event.service(), event.emitter());
        let what = format!("a way to draw the random id {id} again ({name}), which a later request carries");
        Some(Self::new(what, format!("let {handler} take that id from `tx.derive_id`, and capture a new flow")))
    }

    /// Finds what the file itself shows to be missing. Only a sandbox can see which tables a step has read.
    pub(crate) fn in_file(
        first: &Difference,
        captured: &Flow,
        header: Option<&Header>,
        services: &Services,
    ) -> Option<Self> {
        let Difference { service, subscriber, event, .. } = first;
        if header.is_some_and(Header::is_from_replay) {
            return None;
        }
        let has_gap = |cause: GapCause| {
            let gaps = header.iter().flat_map(|header| &header.gaps).filter(|gap| gap.cause == cause);
            let mut of_service = gaps.filter(|gap| gap.service.as_ref().is_none_or(|it| it == service));
            // A gap lists only its first flows.
            of_service.any(|gap| gap.flows.contains(&captured.id) || gap.count > gap.flows.len())
        };
        let again = format!("`meshctl capture {}`", captured.id);
        if has_gap(GapCause::NoAnswer) {
            let what = format!("the state and the deliveries of {service}, which did not answer");
            return Some(Self::new(what, format!("run {again} while {service} is up")));
        }
        if has_gap(GapCause::NoState) {
            let what = format!("a part of the state of {service}, which it could not export");
            let remedy = format!("replay with `--from {service}=DUMP`, or correct the error that {again} prints");
            return Some(Self::new(what, remedy));
        }
        if first.lacks_call_result() {
            let what = format!("how the call of {service}/{subscriber} ended for {event}");
            return Some(Self::new(what, format!("run {again} once {service} has made that call")));
        }
        let sections = captured.sections(service);
        let has_state = services.get(service)?.as_ref().is_none_or(|description| description.has_state);
        let begins_late = has_gap(GapCause::Expired) || captured.orphans().next().is_some();
        (begins_late && has_state && sections.sagas.is_empty() && sections.tables.is_empty()).then(|| {
            let what = format!("earlier events of this flow, and the state in which they left {service}");
            Self::new(what, "capture sooner, or raise `max_age` of the stream")
        })
    }
}

impl Difference {
    /// Whether a delivery has failed only because the capture has no result for its outside call.
    pub fn lacks_call_result(&self) -> bool {
        self.field == "delivery" && self.replayed.as_str().is_some_and(|ending| ending.contains(NO_CALL_RESULT))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Notes;
    use crate::samples::event;

    #[test]
    fn a_random_id_is_named_only_if_a_request_carries_it() {
        let flow = |body| Flow { events: vec![event(1, "shop.placed", "place", None, body)], ..Flow::default() };
        let mut captured = flow(r#"{"id":"k3x-9q"}"#);
        let replayed = flow(r#"{"id":"p0w-2z"}"#);
        captured
            .set_notes(&Notes { varying: crate::varying_fields(&captured, &replayed, |_| true), ..Notes::default() });
        assert_eq!(Missing::random_id(&captured, &replayed), None);
        captured.states.insert("shop".to_owned(), json!({ "mesh.requests": [{ "mesh.path": { "id": "k3x-9q" } }] }));
        let Missing { what, remedy } = Missing::random_id(&captured, &replayed).unwrap();
        assert!(what.contains("random id k3x-9q") && remedy.contains("shop/place"), "{what}: {remedy}");
    }
}
