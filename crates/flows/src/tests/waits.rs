//! Tests what an open flow is said to wait for, and when it is called stuck.

use std::collections::BTreeMap;

use protocol::explain::ExplainReply;
use sagamesh_contracts::Roles;

use super::desk::{NOW, answered, kinds, order, roles, scheduled, services, survey};
use super::*;
use crate::links::Links;
use crate::{LastDeliveries, Silence, Stalls, Survey, Verdict, Wait, Waits};

const OPENED: [&str; 3] = ["seats.held", "shop.billed", "bank.opened"];
const DEADLINE: &str = "last deadline: Expired of shop is due in 15 min 0 s, at 1970-01-01T00:15:20.000Z";

fn changed(names: &[&str], change: impl Fn(&str, &mut ExplainReply) -> Result<(), Silence>) -> Waits {
    let kinds = kinds(&[], &roles());
    survey(order(names).at(NOW, &kinds), &kinds, &Links::default(), change)
}

fn handled(names: &[&str], kinds: &Kinds) -> Waits {
    survey(order(names).at(NOW, kinds), kinds, &Links::default(), |_, _| Ok(()))
}

/// The verdict, and the code and service of the main wait.
fn essence(waits: &Waits) -> (Verdict, &str, &str) {
    (waits.verdict, waits.waits[0].code(), waits.waits[0].service())
}

#[test]
fn a_flow_rests_until_an_answer_comes_and_is_stuck_if_that_leads_nowhere() {
    let resting = |service| (Verdict::Resting, "request", service);
    let stalled = |service| (Verdict::Stalled, "nothing_emitted", service);
    let after_opened = |more: &[&'static str]| [&OPENED[..], more].concat();
    let approved = ["seats.held", "shop.review", "shop.approved", "shop.billed", "bank.opened"];
    let cases = [
        (vec![], stalled("seats")),
        (vec!["seats.held", "shop.review"], resting("shop")),
        (vec!["seats.held", "shop.review", "shop.approved"], stalled("shop")),
        (vec!["seats.held", "shop.billed"], stalled("bank")),
        (after_opened(&[]), resting("bank")),
        (after_opened(&["shop.commented"]), resting("bank")),
        (after_opened(&["shop.withdrawn"]), resting("bank")),
        (after_opened(&["shop.approved"]), resting("bank")),
        ([&approved[..], &["shop.approved"]].concat(), resting("bank")),
        (after_opened(&["bank.paid"]), stalled("shop")),
        (after_opened(&["shop.withdrawn", "shop.cancelled"]), stalled("seats")),
        (vec!["seats.held", "shop.billed", "shop.withdrawn", "shop.cancelled", "bank.opened"], stalled("seats")),
    ];
    for (names, expected) in cases {
        let waits = handled(&names, &kinds(&[], &roles()));
        assert_eq!(essence(&waits), expected, "{names:?}: {:#?}", waits.lines());
        let is_stalled = expected.0 == Verdict::Stalled;
        assert_eq!((waits.is_held_up(), waits.state == FlowState::Stuck), (is_stalled, is_stalled), "{names:?}");
    }
}

#[test]
fn a_rest_names_its_routes_and_a_scheduled_event_is_not_owed() {
    let waits = handled(&OPENED, &kinds(&[], &roles()));
    assert_eq!(
        waits.lines(),
        ["a request from outside, as it rests at Opened: Paid, from POST /pay of bank", DEADLINE]
    );
    assert_eq!(waits.why(), []);

    let finished = handled(&[&OPENED[..], &["bank.paid", "shop.done"]].concat(), &kinds(&[], &roles()));
    let line = "scheduled: Expired of shop is due in 15 min 0 s, at 1970-01-01T00:15:20.000Z";
    assert_eq!((finished.verdict, finished.lines()), (Verdict::Closed, vec![line.to_owned()]));
}

#[test]
fn a_stuck_flow_says_what_has_run_and_what_could_still_move_it() {
    let waits = handled(&["seats.held", "shop.billed"], &kinds(&[], &roles()));
    let expected = [
        "Opened of bank: handled, nothing published: open gave no reason",
        "  stuck: nothing is under way, and it does not rest until someone acts",
        "  bank/open published nothing on Billed",
        "  it could still be moved by its last deadline, Expired; or by a cancellation from shop/withdraw; \
         or by an operator, with Withdrawn",
        DEADLINE,
    ];
    assert_eq!(waits.lines(), expected);
    let json = serde_json::to_value(&waits.waits).unwrap();
    assert_eq!((&json[0]["cause"], &json[0]["subscriber"]), (&json!("nothing_emitted"), &json!("open")));
    assert_eq!((&json[1]["cause"], &json[1]["service"]), (&json!("scheduled"), &json!("shop")));

    let cancelled = handled(&["seats.held", "shop.withdrawn", "shop.cancelled"], &kinds(&[], &roles()));
    assert!(
        cancelled.lines().contains(&"undo: Freed of seats is owed for Held".to_owned()),
        "{:#?}",
        cancelled.lines()
    );
}

#[test]
fn a_handler_whose_deadline_was_cancelled_is_not_named() {
    let cancelled = ["seats.held", "shop.withdrawn", "shop.cancelled"];
    for (names, handler) in [(&cancelled[..], "free"), (&["seats.held"], "check")] {
        let waits = changed(names, |_, reply| {
            reply.scheduled.clear();
            Ok(())
        });
        let Wait::Stalled { silent, .. } = &waits.waits[0] else { panic!("{waits:?}") };
        assert_eq!(Vec::from_iter(silent.iter().map(|it| &it.subscriber)), [handler]);
    }
}

/// The desk, in which these handlers declare other events.
fn redeclared(handlers: &[(&str, &[&str])]) -> Kinds {
    let mut services = services();
    for entry in &mut services {
        let requests = entry.actions.iter_mut().map(|it| (&it.name, &mut it.emits));
        for (name, emits) in requests.chain(entry.reactions.iter_mut().map(|it| (&it.subscriber, &mut it.emits))) {
            if let Some((_, events)) = handlers.iter().find(|(handler, _)| handler == name) {
                *emits = events.iter().map(ToString::to_string).collect();
            }
        }
    }
    Kinds::new(&services, &[], [].into()).with_roles(&roles())
}

#[test]
fn a_timer_of_the_first_request_hides_no_stuck_flow() {
    let kinds = redeclared(&[("place", &["shop.placed", "shop.billed"]), ("hold", &[])]);
    let mut story = Story::new();
    story.schedule("shop.billed", "o", PLACED);
    let waits = survey(story.at(NOW, &kinds), &kinds, &Links::default(), |_, _| Ok(()));
    assert_eq!(essence(&waits), (Verdict::Stalled, "nothing_emitted", "bank"), "{:#?}", waits.lines());
}

#[test]
fn a_silent_handler_is_named_although_it_declares_only_a_failure_or_nothing() {
    for emits in [&["shop.cancelled"][..], &[]] {
        let kinds = redeclared(&[("open", emits), ("bill", &[]), ("check", &["shop.review"])]);
        let waits = handled(&["seats.held", "shop.billed"], &kinds);
        assert_eq!(essence(&waits), (Verdict::Stalled, "nothing_emitted", "bank"), "{:#?}", waits.lines());
    }
}

#[test]
fn a_silent_handler_whose_events_lead_nowhere_is_not_named_first() {
    let waits = handled(&[], &redeclared(&[("start", &["shop.commented"])]));
    assert_eq!(essence(&waits), (Verdict::Stalled, "nothing_emitted", "seats"), "{:#?}", waits.lines());
}

#[test]
fn a_step_that_a_request_can_answer_is_a_healthy_wait_without_marks() {
    let with_steps = |steps: &[&str], roles: &Roles| kinds(&[flow(steps)], roles);
    let unmarked = Roles::default();
    for steps in [&["bank.opened > bank.paid shop.cancelled"][..], &["shop.placed > shop.done shop.cancelled"], &[]] {
        let waits = handled(&OPENED, &with_steps(steps, &unmarked));
        assert_eq!((waits.verdict, waits.waits[0].code(), waits.why()), (Verdict::Resting, "request", vec![]));
    }
    let billed = ["seats.held", "shop.billed"];
    let cases = [
        ("shop.billed > bank.paid", Verdict::Resting),
        // The flow's deadline says nothing about what it waits for.
        ("shop.placed > shop.done shop.cancelled", Verdict::Stalled),
        ("shop.billed > shop.withdrawn", Verdict::Resting),
    ];
    for (step, verdict) in cases {
        assert_eq!(handled(&billed, &with_steps(&[step], &roles())).verdict, verdict, "{step}");
    }
    // A cancellation would close this step, but a handler was to answer it.
    let kinds = with_steps(&["shop.placed > seats.held shop.cancelled"], &roles());
    assert_eq!(handled(&[], &kinds).verdict, Verdict::Stalled);
}

#[test]
fn a_delivery_is_in_flight_failing_or_parked_without_any_step() {
    let cases = [
        (None, 0, None, Verdict::Moving, "not_reached"),
        // An outside call is counted before it is made.
        (Some("retrying"), 1, None, Verdict::Moving, "not_reached"),
        (Some("retrying"), 2, None, Verdict::Moving, "retrying"),
        (Some("parked"), 0, Some("paused"), Verdict::Blocked, "paused"),
        (Some("dead"), 5, Some("rejected"), Verdict::Blocked, "dead_letter"),
        (Some("discarded"), 5, Some("rejected"), Verdict::Stalled, "dead_letter"),
    ];
    for (state, attempts, reason, verdict, code) in cases {
        let waits = changed(&[], |service, reply| {
            if service == "seats" {
                reply.deliveries.retain(|_| state.is_some());
                for delivery in &mut reply.deliveries {
                    delivery.state = state.unwrap().to_owned();
                    delivery.attempts = Some(attempts);
                    delivery.reason = reason.map(str::to_owned);
                }
            }
            Ok(())
        });
        assert_eq!(essence(&waits), (verdict, code, "seats"), "{state:?}");
        assert_eq!(waits.state == FlowState::Stuck, code == "dead_letter", "{state:?}");
    }
}

#[test]
fn an_event_in_an_outbox_is_found_by_its_flow_whatever_its_key() {
    for (flow_id, dead, expected) in [
        (ids::flow("o"), false, (Verdict::Moving, "not_published", "seats")),
        (ids::flow("o"), true, (Verdict::Blocked, "not_published", "seats")),
        (ids::flow("another"), true, (Verdict::Stalled, "nothing_emitted", "seats")),
    ] {
        let row = json!({
            "event_type": "seats.held.v1", "key": "row-7", "dead": dead, "waiting_seconds": 1.0, "flow_id": flow_id,
        });
        let waits = changed(&[], |service, reply| {
            if service == "seats" {
                reply.unpublished.push(serde_json::from_value(row.clone()).unwrap());
            }
            Ok(())
        });
        assert_eq!(essence(&waits), expected);
        assert_eq!(waits.state == FlowState::Stuck, dead);
    }
}

#[test]
fn missing_evidence_is_unknown_and_only_a_service_without_a_responder_is_down() {
    let silent = |of: &'static str, silence: Silence| {
        changed(&["seats.held"], move |service, _| if service == of { Err(silence.clone()) } else { Ok(()) })
    };
    let slow = || Silence::Unanswered("timed out".to_owned());
    assert_eq!(essence(&silent("shop", slow())), (Verdict::Unknown, "unknown", "shop"));
    assert_eq!(essence(&silent("shop", Silence::NobodyListens)), (Verdict::Blocked, "subscriber_down", "shop"));
    // This service has no open delivery, but may have an event in its outbox.
    assert_eq!(essence(&silent("seats", slow())), (Verdict::Unknown, "unknown", "seats"));
    assert_eq!(silent("mail", Silence::NobodyListens).verdict, Verdict::Stalled, "it publishes nothing");

    let cut = changed(&["seats.held"], |service, reply| {
        reply.is_complete = service != "seats";
        Ok(())
    });
    assert_eq!((essence(&cut), cut.is_held_up()), ((Verdict::Unknown, "unknown", "seats"), false));

    let kinds = kinds(&[], &roles());
    let sample = order(&["seats.held"]).at(NOW, &kinds).without_other_keys(1);
    assert_eq!(survey(sample, &kinds, &Links::default(), |_, _| Ok(())).verdict, Verdict::Unknown);

    let mut moved = handled(&["seats.held"], &kinds);
    moved.moved_on();
    assert_eq!((essence(&moved), moved.is_held_up()), ((Verdict::Moving, "unknown", "shop"), false));
}

#[test]
fn a_scheduled_event_is_a_healthy_wait_unless_it_is_a_last_deadline() {
    let cancelled = ["seats.held", "shop.withdrawn", "shop.cancelled"];
    let cases = [
        (&["seats.held"][..], scheduled("shop.billed", 2, 100), (Verdict::Resting, "scheduled", "shop")),
        (&["seats.held"], scheduled("shop.billed", 2, NOW - 10), (Verdict::Resting, "scheduled", "shop")),
        (&["seats.held"], scheduled("shop.cancelled", PLACED, 100), (Verdict::Stalled, "nothing_emitted", "shop")),
        // The end of a notice period, and an undo that is put off.
        (&cancelled[..2], scheduled("shop.cancelled", 3, 100), (Verdict::Resting, "scheduled", "shop")),
        (&cancelled, scheduled("seats.freed", 4, 100), (Verdict::Resting, "scheduled", "seats")),
    ];
    let kinds = kinds(&[], &roles());
    for (names, row, expected) in cases {
        // By then an undo without a known time would be late.
        let waits = survey(order(names).at(60, &kinds), &kinds, &Links::default(), |service, reply| {
            if row.event.starts_with(service) {
                reply.scheduled.push(row.clone());
            }
            Ok(())
        });
        assert_eq!(essence(&waits), expected, "{row:?}");
        assert_eq!(waits.is_held_up(), expected.0 == Verdict::Stalled, "{row:?}");
    }
}

#[test]
fn a_join_names_its_open_parts_and_the_answers_that_it_counted_come_last() {
    let kinds = kinds(&[], &roles());
    let mut story = order(&["seats.held", "shop.billed"]);
    let counted = story.add("bank.paid", "o:a", NONE);
    let join = json!({
        "saga": "order", "key": "o", "events": [Uuid::from_u128(counted.into())],
        "open": ["b"], "answered": 1, "total": 2,
    });
    let waits = survey(story.at(NOW, &kinds), &kinds, &Links::default(), |service, reply| {
        if service == "shop" {
            reply.joins.push(serde_json::from_value(join.clone()).unwrap());
        }
        Ok(())
    });
    assert_eq!(essence(&waits), (Verdict::Stalled, "nothing_emitted", "bank"));
    assert_eq!(waits.waits[1].to_string(), "join: shop/order o has 1 of 2 answers, open: b");
}

#[test]
fn a_flow_may_wait_for_one_that_it_has_started() {
    let kinds = kinds(&[], &roles());
    let mut story = order(&["seats.held"]);
    story.add("shop.placed", "next", 2);
    let mut links = Links::default();
    story.0.iter_mut().for_each(|event| _ = links.relabel(&kinds, &mut event.metadata));
    let waits = survey(story.at(NOW, &kinds), &kinds, &links, |_, _| Ok(()));
    assert!(matches!(&waits.waits[0], Wait::Linked { keys, .. } if keys == &["next"]), "{waits:?}");
    assert_eq!(waits.verdict, Verdict::Resting);
}

#[test]
fn a_stall_stands_only_if_the_flow_has_not_moved_and_no_started_flow_can_answer_it() {
    let kinds = kinds(&[], &roles());
    let mut story = order(&["seats.held"]);
    story.add("shop.placed", "next", 2);
    let mut links = Links::default();
    story.0.iter_mut().for_each(|event| _ = links.relabel(&kinds, &mut event.metadata));
    let next = Timeline::of(ids::flow("next"), story.0.split_off(2), &kinds, at(NOW)).unwrap();
    let started = [(next.flow_id, LastDeliveries::of(&next, &kinds.services))];
    let timelines = [story.at(NOW, &kinds)];
    let mut survey = answered(&timelines, &kinds, &links, |_, _| Ok(()));
    survey.finished([next.flow_id]);
    for (watermark, moved, doubt) in [
        (None, None, Some("may still answer it")),
        (Some(2), None, Some("may still answer it")),
        (Some(3), Some(ids::flow("o")), Some("has moved on")),
        (Some(3), None, None),
    ] {
        let heartbeats = [("shop", "start"), ("seats", "hold")].map(|(service, subscriber)| {
            let handlers = json!([{ "subscriber": subscriber, "watermark": watermark }]);
            let beats = json!([{ "service": service, "instance": Uuid::nil(), "handlers": handlers }]);
            (service.to_owned(), serde_json::from_value(beats).unwrap())
        });
        let stalls = Stalls::of(&survey, at(NOW));
        assert_eq!([stalls.flows(), stalls.started()], [[ids::flow("o")], [next.flow_id]]);
        let waits = stalls.confirm(&moved.into_iter().collect(), &started, &heartbeats.into()).remove(0);
        assert_eq!(waits.verdict, doubt.map_or(Verdict::Stalled, |_| Verdict::Moving), "{watermark:?}");
        assert!(doubt.is_none_or(|doubt| waits.lines()[0].contains(doubt)), "{waits:?}");
    }
}

#[test]
fn a_service_is_asked_about_no_outbox_before_its_last_delivery() {
    let kinds = kinds(&[], &roles());
    let mut story = Story::new();
    for part in 0..250 {
        story.add("shop.billed", &format!("o:{part}"), PLACED);
    }
    let timelines = [story.at(NOW, &kinds)];
    let requests = Survey::new(&kinds, &Links::default(), &timelines, &BTreeMap::new()).requests();
    let sizes = Vec::from_iter(requests["bank"].iter().map(|request| (request.events.len(), request.keys.len())));
    assert_eq!(sizes, [(200, 0), (50, 100), (0, 100), (0, 51)]);
}
