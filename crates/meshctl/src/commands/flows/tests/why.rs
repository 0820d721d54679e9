//! Tests of each cause of a stuck flow, and of grouping by cause.

use std::collections::BTreeMap;

use flows::diagnosis::Cause;
use flows::links::Links;
use flows::{
    Blocked, Blocker, Delivered, Diagnoser, Diagnosis, Evidence, Handler, Heartbeat, Kinds, Retry, Survey, Unpublished,
};
use protocol::explain::ExplainReply;
use sagamesh_contracts::catalogue::ServiceEntry;

use super::*;
use crate::commands::flows::stuck::{Report, Stuck};

/// A paid order whose reservation is outstanding. Either `note-order` or `reserve-stock` may publish it.
fn paid() -> Timeline {
    timeline_at(vec![created().stored(11, 3), processed().stored(14, 44)], 40_000)
}

fn alive() -> Evidence {
    let handler =
        |subscriber: &str| Handler { subscriber: subscriber.to_owned(), watermark: Some(10), retrying: Vec::new() };
    Evidence {
        alive: true,
        explained: true,
        pending: Some(5),
        handlers: vec![handler("note-order"), handler("reserve-stock")],
        ..Evidence::default()
    }
}

fn delivered(id: u128, subscriber: &str, state: &str, reason: Option<&str>) -> Delivered {
    Delivered {
        event_id: Uuid::from_u128(id),
        subscriber: subscriber.to_owned(),
        state: state.to_owned(),
        reason: reason.map(str::to_owned),
        error: (state != "handled").then(|| "boom".to_owned()),
        attempts: Some(2),
        behind: None,
    }
}

/// `note-order` has handled the order and correctly waits for the payment.
fn noted() -> Delivered {
    delivered(1, "note-order", "no_effect", Some("awaiting_payment"))
}

/// The deliveries of a service that has handled all events of these flows.
fn all_handled(service: &str, flows: &[Timeline]) -> Vec<Delivered> {
    let entry = events::catalogue::services().unwrap().into_iter().find(|entry| entry.service == service).unwrap();
    let mut deliveries = Vec::new();
    for event in flows.iter().flat_map(|flow| &flow.events) {
        let reactions = entry.reactions.iter().filter(|reaction| reaction.on == event.qualified_name());
        deliveries
            .extend(reactions.map(|it| delivered(event.occurrence_id.as_u128(), &it.subscriber, "handled", None)));
    }
    deliveries
}

fn diagnose(timeline: &Timeline, services: &[ServiceEntry], evidence: impl Fn(&str) -> Evidence) -> Vec<Diagnosis> {
    let asked = flows::questions(std::slice::from_ref(timeline), services).into_keys();
    let reports: BTreeMap<String, Evidence> = asked.map(|service| (service.clone(), evidence(&service))).collect();
    Diagnoser::new(services, &reports, &Evidence::default()).diagnose(timeline)
}

/// The causes when inventory gives this evidence, and the other services have handled everything.
fn why(timeline: &Timeline, evidence: &Evidence) -> Vec<Diagnosis> {
    diagnose(timeline, &events::catalogue::services().unwrap(), |service| match service {
        "inventory" => evidence.clone(),
        other => Evidence { deliveries: all_handled(other, std::slice::from_ref(timeline)), ..alive() },
    })
}

fn command(open: bool) -> Stuck {
    Stuck { since: Some("1h".parse().unwrap()), service: None, open }
}

/// A paid order that is not late yet.
fn young() -> Timeline {
    timeline_at(vec![created().stored(11, 3), processed().stored(14, 44)], 1_000)
}

/// The report of `flows stuck` when inventory gives this evidence, and the other services have handled everything.
fn report(command: &Stuck, flows: &[Timeline], inventory: &Evidence, blocked: &[Blocked]) -> Report {
    let kinds = Kinds::new(&events::catalogue::services().unwrap(), &events::flow::all(), [].into());
    let handlers = inventory.handlers.clone();
    let beat = Heartbeat { service: "inventory".to_owned(), instance: ORDER, pending: inventory.pending, handlers };
    let links = Links::default();
    let mut survey = Survey::new(&kinds, &links, flows, &BTreeMap::from([(beat.service.clone(), vec![beat])]));
    for (service, requests) in survey.requests() {
        let mut reply = ExplainReply::default();
        reply.is_complete = true;
        reply.deliveries = all_handled(&service, flows);
        if service == "inventory" {
            reply.deliveries.clone_from(&inventory.deliveries);
            reply.blocked = blocked.to_vec();
        }
        requests.iter().for_each(|request| survey.add(&service, request, Ok(reply.clone())));
    }
    let mut report = Report::new(command.since.unwrap().before(at(40_000)), at(40_000));
    command.add(&mut report, flows, &survey.waits(at(40_000)), &[], [].into());
    report
}

/// The single cause found for the paid order.
fn cause(evidence: &Evidence) -> Cause {
    let [Diagnosis { service, cause, .. }] = &why(&paid(), evidence)[..] else {
        panic!("{:?}", why(&paid(), evidence))
    };
    assert_eq!(service, "inventory");
    cause.clone()
}

#[test]
fn a_service_without_heartbeat_or_reply_is_down() {
    assert_eq!(cause(&Evidence::default()), Cause::SubscriberDown);
}

#[test]
fn a_delivery_without_a_record_was_not_reached() {
    let evidence = Evidence { deliveries: vec![noted()], ..alive() };
    assert_eq!(cause(&evidence), Cause::NotReached { subscriber: "reserve-stock".to_owned(), pending: Some(5) });
}

#[test]
fn a_dead_letter_is_named_with_its_reason() {
    let evidence =
        Evidence { deliveries: vec![noted(), delivered(2, "reserve-stock", "dead", Some("rejected"))], ..alive() };
    let expected = Cause::DeadLetter {
        subscriber: "reserve-stock".to_owned(),
        event_id: Uuid::from_u128(2),
        state: "dead".to_owned(),
        reason: "rejected".to_owned(),
        error: "boom".to_owned(),
    };
    assert_eq!(cause(&evidence), expected);
    assert!(cause(&evidence).needs_a_person());
    let evidence = Evidence { deliveries: vec![delivered(2, "reserve-stock", "parked", Some("bad_body"))], ..alive() };
    assert!(matches!(cause(&evidence), Cause::DeadLetter { reason, .. } if reason == "bad_body"));
}

#[test]
fn a_parked_delivery_names_the_event_it_waits_behind() {
    let behind = Some(Uuid::from_u128(77));
    let parked = Delivered { behind, ..delivered(2, "reserve-stock", "parked", Some("behind")) };
    let evidence = Evidence { deliveries: vec![noted(), parked], ..alive() };
    let expected = Cause::ParkedBehind { subscriber: "reserve-stock".to_owned(), behind: Uuid::from_u128(77) };
    assert_eq!(cause(&evidence), expected);
}

#[test]
fn the_blocker_of_a_key_is_named_and_needs_an_operator_only_if_it_is_dead_or_paused() {
    let event_id = Uuid::from_u128(2);
    let earlier = Uuid::from_u128(77);
    for (why, words, is_stuck) in [
        ("dead", "which is dead", true),
        ("paused", "whose subscriber is paused", true),
        ("retrying", "which is retrying", false),
        ("postponed", "which is postponed", false),
    ] {
        let parked = Delivered { behind: Some(earlier), ..delivered(2, "reserve-stock", "parked", Some("behind")) };
        let subscriber = "release-stock".to_owned();
        let event_type = "orders.order_cancelled.v1".to_owned();
        let blocker =
            Blocker { id: Some(12), subscriber, event_id: earlier, event_type, flow_id: None, why: why.to_owned() };
        let blocked = [Blocked { event_id, subscriber: "reserve-stock".to_owned(), blocker }];
        let evidence = Evidence { deliveries: vec![noted(), parked], ..alive() };
        let text = |open| report(&command(open), &[young()], &evidence, &blocked).to_string();
        let expected = format!(
            "\n  parked: reserve-stock waits behind release-stock on orders.order_cancelled.v1 {earlier} (inventory/12), {words}\n"
        );
        assert!(text(true).contains(&expected), "{}", text(true));
        assert_eq!(text(false).contains(&expected), is_stuck, "{why}");
    }
}

#[test]
fn a_delivery_that_waits_in_its_lane_names_the_retry_before_it() {
    let event_id = Uuid::from_u128(1);
    let mut evidence = alive();
    evidence.handlers.push(Handler {
        subscriber: "audit".to_owned(),
        watermark: None,
        retrying: vec![Retry { event_id, attempt: 1, attempts_max: 5, next_at: at(2_000), error: "boom".to_owned() }],
    });
    let report =
        report(&command(true), &[young()], &Evidence { deliveries: vec![noted()], ..evidence }, &[]).to_string();
    let expected = format!(
        "not reached: reserve-stock waits behind audit on orders.order_created.v1 {event_id}, which is retrying"
    );
    assert!(report.contains(&expected), "{report}");
}

#[test]
fn a_parked_retry_is_no_dead_letter_and_a_missing_subscriber_has_not_failed() {
    let missing = "the replica that received it does not have this subscriber";
    for (attempts, error, expected) in [
        (0, missing, format!("postponed: reserve-stock handles it later: {missing}")),
        (2, "boom", "retrying: reserve-stock failed 2 times: boom".to_owned()),
    ] {
        let parked = delivered(2, "reserve-stock", "parked", Some("retrying"));
        let parked = Delivered { attempts: Some(attempts), error: Some(error.to_owned()), ..parked };
        let cause =
            cause(&Evidence { deliveries: vec![delivered(1, "note-order", "handled", None), parked], ..alive() });
        assert_eq!((cause.to_string(), cause.needs_a_person()), (expected, false));
    }
}

#[test]
fn a_retry_reports_its_attempt_next_time_and_error() {
    let mut evidence =
        Evidence { deliveries: vec![noted(), delivered(2, "reserve-stock", "retrying", None)], ..alive() };
    let retrying = |attempt, attempts_max, next_at| Cause::Retrying {
        subscriber: "reserve-stock".to_owned(),
        attempt,
        attempts_max,
        next_at,
        error: "boom".to_owned(),
    };
    // No heartbeat from the retrying process: the stored attempt count is still known.
    assert_eq!(cause(&evidence), retrying(2, None, None));
    let trouble = Retry {
        event_id: Uuid::from_u128(2),
        attempt: 3,
        attempts_max: 5,
        next_at: at(45_000),
        error: "boom".to_owned(),
    };
    evidence.handlers[1].retrying.push(trouble);
    assert_eq!(cause(&evidence), retrying(3, Some(5), Some(at(45_000))));
    // The service's database is unavailable, but its heartbeat still arrives.
    evidence.deliveries.clear();
    evidence.explained = false;
    assert_eq!(cause(&evidence), retrying(3, Some(5), Some(at(45_000))));
}

#[test]
fn an_event_in_the_outbox_is_not_published_yet() {
    let waiting = Unpublished {
        event_type: "inventory.inventory_reserved.v1".to_owned(),
        key: ORDER.to_string(),
        dead: false,
        error: Some("no stream".to_owned()),
        waiting_seconds: 12.5,
    };
    let expected = Cause::NotPublished {
        event_type: "inventory.inventory_reserved.v1".to_owned(),
        waiting_seconds: 12.5,
        error: Some("no stream".to_owned()),
        given_up: false,
    };
    let handled = delivered(2, "reserve-stock", "handled", None);
    let evidence =
        Evidence { deliveries: vec![noted(), handled.clone()], unpublished: vec![waiting.clone()], ..alive() };
    assert_eq!(cause(&evidence), expected);
    let dead = Unpublished { dead: true, ..waiting.clone() };
    let evidence = Evidence { unpublished: vec![dead], ..evidence };
    assert!(cause(&evidence).needs_a_person());
    // An event of another order is not a cause.
    let other = Unpublished { key: "other".to_owned(), ..waiting };
    let evidence = Evidence { deliveries: vec![noted(), handled], unpublished: vec![other], ..alive() };
    assert!(matches!(cause(&evidence), Cause::NothingEmitted { .. }));
}

#[test]
fn a_handler_that_published_nothing_is_reported_with_its_reason() {
    let handled = delivered(2, "reserve-stock", "handled", None);
    let evidence = Evidence { deliveries: vec![noted(), handled], ..alive() };
    assert_eq!(cause(&evidence), Cause::NothingEmitted { subscriber: "reserve-stock".to_owned(), reason: None });
    let skipped = delivered(2, "reserve-stock", "no_effect", Some("already_cancelled"));
    let evidence = Evidence { deliveries: vec![skipped, delivered(1, "note-order", "handled", None)], ..alive() };
    // The subscriber that gave no reason is the more informative cause.
    assert_eq!(cause(&evidence), Cause::NothingEmitted { subscriber: "note-order".to_owned(), reason: None });
}

#[test]
fn the_cause_may_be_the_delivery_of_a_steps_other_event() {
    // The payment was handled first and waits for the order, which is a dead letter of `note-order`.
    let evidence = Evidence {
        deliveries: vec![
            delivered(1, "note-order", "dead", Some("rejected")),
            delivered(2, "reserve-stock", "no_effect", Some("awaiting_order")),
        ],
        ..alive()
    };
    assert!(matches!(cause(&evidence), Cause::DeadLetter { subscriber, .. } if subscriber == "note-order"));
}

#[test]
fn an_expired_or_unreported_delivery_has_an_unknown_cause() {
    let mut evidence = alive();
    evidence.handlers.iter_mut().for_each(|handler| handler.watermark = Some(14));
    assert!(matches!(cause(&evidence), Cause::Unknown { missing } if missing.contains("is not on record")));
    evidence.handlers.iter_mut().for_each(|handler| handler.watermark = None);
    evidence.explained = false;
    assert!(matches!(cause(&evidence), Cause::Unknown { missing } if missing.contains("does not report")));
}

/// A delivery that seems not to have started may be a dead letter in a service that could not be queried.
#[test]
fn the_cause_is_unknown_when_the_service_cannot_be_queried() {
    let unasked = Some("the database is unavailable (500)".to_owned());
    let expected = Cause::Unknown {
        missing: "the service could not be asked about its deliveries: the database is unavailable (500)".to_owned(),
    };
    let handled = delivered(2, "reserve-stock", "handled", None);
    for deliveries in [Vec::new(), vec![noted()], vec![noted(), handled]] {
        let evidence = Evidence { explained: false, unasked: unasked.clone(), deliveries, ..alive() };
        assert_eq!(cause(&evidence), expected);
    }
    let refused = Evidence { unasked: unasked.clone(), ..Evidence::default() };
    assert_eq!(cause(&refused), expected, "the service may be running");
    // Answers received before the failure stay valid.
    let deliveries = vec![delivered(2, "reserve-stock", "dead", Some("rejected"))];
    let evidence = Evidence { explained: false, unasked, deliveries, ..alive() };
    assert!(matches!(cause(&evidence), Cause::DeadLetter { .. }));
}

#[test]
fn a_step_without_a_subscriber_is_reported() {
    let services: Vec<_> =
        events::catalogue::services().unwrap().into_iter().filter(|entry| entry.service != "inventory").collect();
    let found = diagnose(&paid(), &services, |_| alive());
    // The step for the whole order is also open, and has no subscriber either.
    assert!(
        found.iter().any(|why| why.service == "inventory" && why.cause == Cause::NoSubscriber { actions: Vec::new() })
    );
    let actions = vec!["cancel-order".to_owned(), "order-deadline".to_owned()];
    assert!(
        found
            .iter()
            .any(|why| why.service == "orders" && why.cause == Cause::NoSubscriber { actions: actions.clone() })
    );
}

#[test]
fn flows_are_grouped_by_subscriber_and_error_ignoring_numbers() {
    let flow = |id: u128, error: &str| {
        let mut flow = paid();
        flow.flow_id = Uuid::from_u128(id);
        flow.events.iter_mut().for_each(|event| event.key = flow.flow_id.to_string());
        flow.events[1].occurrence_id = Uuid::from_u128(id);
        let dead =
            Delivered { error: Some(error.to_owned()), ..delivered(id, "reserve-stock", "dead", Some("rejected")) };
        (flow, dead)
    };
    let (flows, mut deliveries): (Vec<Timeline>, Vec<Delivered>) =
        [flow(101, "row 17 is locked"), flow(102, "row 9 is locked"), flow(103, "out of paper")].into_iter().unzip();
    deliveries.push(noted());
    let report = report(&command(false), &flows, &Evidence { deliveries, ..alive() }, &[]);
    let groups = serde_json::to_value(&report).unwrap();
    let counts: Vec<_> = groups["groups"].as_array().unwrap().iter().map(|group| group["count"].clone()).collect();
    assert_eq!((&groups["flows"], counts), (&json!(3), vec![json!(2), json!(1)]));
    assert_eq!(groups["groups"][0]["cause"], "dead_letter");
    let expected = "\
3 flows that began since 2026-01-31T08:30:40.000Z are held up

2 x InventoryReserved or InventoryFailed or OrderCancelled of inventory, the oldest since 40.0 s
  dead letter: reserve-stock failed on 00000000-0000-0000-0000-000000000065 (rejected): row 17 is locked
  00000000-0000-0000-0000-000000000065
  00000000-0000-0000-0000-000000000066

1 x InventoryReserved or InventoryFailed or OrderCancelled of inventory, the oldest since 40.0 s
  dead letter: reserve-stock failed on 00000000-0000-0000-0000-000000000067 (rejected): out of paper
  00000000-0000-0000-0000-000000000067

`meshctl flows show KEY` has a flow's events, and what an operator can do
";
    assert_eq!(report.to_string(), expected);
    assert_eq!(flows::signature("row 17 of 0198c2f0 is locked"), "row # of # is locked");
}

#[test]
fn a_flow_on_time_is_stuck_only_when_it_needs_an_operator() {
    let groups = |stuck: Stuck, deliveries: Vec<Delivered>| {
        let report = report(&stuck, &[young()], &Evidence { deliveries, ..alive() }, &[]);
        serde_json::to_value(&report).unwrap()["groups"].as_array().unwrap().len()
    };
    let dead = || vec![noted(), delivered(2, "reserve-stock", "dead", Some("rejected"))];
    assert_eq!(groups(command(false), vec![noted()]), 0);
    assert_eq!(groups(command(true), vec![noted()]), 1);
    assert_eq!(groups(command(false), dead()), 1);
    let others = Stuck { service: Some("payments".to_owned()), ..command(true) };
    assert_eq!(groups(others, dead()), 0);
}

#[test]
fn flows_before_the_window_are_not_reported_as_on_time() {
    let render = |begun_earlier| {
        let mut report = Report::new(at(-3_600_000), at(0));
        report.begun_earlier = begun_earlier;
        report.to_string()
    };
    assert_eq!(render(0), "every flow that began since 2026-01-31T08:30:00.000Z is on time\n");
    let expected = "\
every flow that began since 2026-01-31T08:30:00.000Z is on time
3 flows that began earlier were not checked: use an earlier --since
";
    assert_eq!(render(3), expected);
}
