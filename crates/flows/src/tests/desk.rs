//! A ticket desk that declares no steps, and services that answer a survey about it.

use std::collections::BTreeMap;

use protocol::explain::{ExplainReply, ExplainRequest};
use sagamesh_contracts::Roles;

use super::*;
use crate::links::Links;
use crate::{Delivered, Silence, Survey, Waits};

/// An order holds seats, may need an approval, is paid by a webhook, and can be cancelled, refunded and reopened.
pub(super) fn services() -> Vec<ServiceEntry> {
    let event = |name: &str, roles: &[&str]| json!({ "type": format!("{name}.v1"), "revision": 1, "outcome": roles });
    let effect = |name: &str, undo: &str| {
        let mut effect = event(name, &["effect"]);
        effect["undone_by"] = undo.into();
        effect
    };
    let on =
        |name: &str, on: &str, emits: &[&str]| json!({ "subscriber": name, "on": on, "majors": [1], "emits": emits });
    let action = |name: &str, emits: &str| json!({ "name": name, "emits": [emits] });
    let notes = ["review", "approved", "billed", "expired", "withdrawn", "reopened", "commented"];
    let mut events = Vec::from(notes.map(|name| event(&format!("shop.{name}"), &["note"])));
    events.push(event("shop.placed", &["entry"]));
    events.push(event("shop.done", &["end"]));
    events.push(event("shop.cancelled", &["failure", "end"]));
    let shop = json!({
        "service": "shop",
        "facts": events,
        "actions": [
            action("place", "shop.placed"), action("approve", "shop.approved"), action("withdraw", "shop.withdrawn"),
            action("comment", "shop.commented"), action(Roles::OPERATOR, "shop.withdrawn"),
        ],
        "reactions": [
            on("start", "shop.placed", &["shop.expired"]),
            on("check", "seats.held", &["shop.review", "shop.billed"]),
            on("bill", "shop.approved", &["shop.billed"]),
            on("bill-again", "shop.reopened", &["shop.billed"]),
            on("finish", "bank.paid", &["shop.done"]),
            on("expire", "shop.expired", &["shop.cancelled"]),
            on("cancel", "shop.withdrawn", &["shop.cancelled"]),
        ],
    });
    let seats = json!({
        "service": "seats",
        "facts": [effect("seats.held", "seats.freed"), event("seats.freed", &["undo"])],
        "reactions": [on("hold", "shop.placed", &["seats.held"]), on("free", "shop.cancelled", &["seats.freed"])],
    });
    let bank = json!({
        "service": "bank",
        "facts": [
            event("bank.opened", &["note"]), effect("bank.paid", "bank.refunded"), event("bank.refunded", &["undo"]),
        ],
        "actions": [action("webhook", "bank.paid")],
        "reactions": [on("open", "shop.billed", &["bank.opened"]), on("refund", "shop.cancelled", &["bank.refunded"])],
    });
    let mail = json!({ "service": "mail", "facts": [], "reactions": [on("greet", "shop.placed", &[])] });
    serde_json::from_value(json!([shop, seats, bank, mail])).unwrap()
}

pub(super) fn roles() -> Roles {
    let mut roles = Roles::default();
    roles.rests.extend(["shop.review", "bank.opened"].map(str::to_owned));
    roles.after_end.extend(["shop.reopened", "bank.refunded"].map(str::to_owned));
    roles.offered.insert("shop.withdrawn".to_owned());
    roles.set_route("bank", "webhook", "POST /pay");
    roles
}

pub(super) fn kinds(flows: &[Flow], roles: &Roles) -> Kinds {
    Kinds::new(&services(), flows, [].into()).with_roles(roles)
}

/// The entry and these events, all about the order. Each is by the subscriber of the latest event that it can follow
/// from, or else by a request.
pub(super) fn order(names: &[&str]) -> Story {
    let services = services();
    let mut story = Story::new();
    for name in names {
        let reactions = services.iter().flat_map(|entry| &entry.reactions);
        let able = Vec::from_iter(reactions.filter(|it| it.emits.iter().any(|event| event == name)));
        let cause = story.0.iter().rev().find_map(|earlier| {
            let reaction = able.iter().find(|it| it.on == earlier.qualified_name())?;
            Some((earlier.stream_sequence, reaction.subscriber.as_str()))
        });
        let (cause, handler) = cause.unwrap_or((NONE, "request"));
        story.add(name, "o", cause);
        story.last().emitter = format!("any/{handler}@0");
    }
    story
}

impl Story {
    pub(super) fn last(&mut self) -> &mut Metadata {
        &mut self.0.last_mut().unwrap().metadata
    }

    pub(super) fn at(&self, second: u64, kinds: &Kinds) -> Timeline {
        Timeline::of(ids::flow("o"), self.0.clone(), kinds, at(second)).unwrap()
    }
}

/// The second at which the surveys are taken, before an undo is late.
pub(super) const NOW: u64 = 20;

/// The complete reply of a service that has handled all that it is asked about. The shop has scheduled the order's
/// expiry.
pub(super) fn all_handled(service: &str, request: &ExplainRequest) -> ExplainReply {
    let mut reply = ExplainReply::default();
    reply.is_complete = true;
    for reaction in services().into_iter().filter(|entry| entry.service == service).flat_map(|entry| entry.reactions) {
        reply.deliveries.extend(request.events.iter().map(|&event_id| Delivered {
            event_id,
            subscriber: reaction.subscriber.clone(),
            state: "handled".to_owned(),
            reason: None,
            error: None,
            attempts: None,
            behind: None,
        }));
    }
    if service == "shop" && !request.keys.is_empty() {
        reply.scheduled.push(scheduled("shop.expired", PLACED, 920));
    }
    reply
}

pub(super) fn scheduled(event: &str, cause: u64, second: u64) -> protocol::explain::Scheduled {
    let row = json!({
        "flow_id": ids::flow("o"), "key": "o", "event": event, "due_at": at(second),
        "caused_by": Uuid::from_u128(cause.into()), "emitter": "any/work@0",
    });
    serde_json::from_value(row).unwrap()
}

/// The waits of a flow, after `change` has edited each service's reply.
pub(super) fn survey(
    timeline: Timeline,
    kinds: &Kinds,
    links: &Links,
    change: impl Fn(&str, &mut ExplainReply) -> Result<(), Silence>,
) -> Waits {
    answered(&[timeline], kinds, links, change).waits(at(NOW)).remove(0)
}

/// A survey with all its replies, after `change` has edited them.
pub(super) fn answered<'a>(
    timelines: &'a [Timeline],
    kinds: &'a Kinds,
    links: &'a Links,
    change: impl Fn(&str, &mut ExplainReply) -> Result<(), Silence>,
) -> Survey<'a> {
    let mut survey = Survey::new(kinds, links, timelines, &BTreeMap::new());
    for (service, requests) in survey.requests() {
        for request in requests {
            let mut reply = all_handled(&service, &request);
            survey.add(&service, &request, change(&service, &mut reply).map(|()| reply));
        }
    }
    survey
}
