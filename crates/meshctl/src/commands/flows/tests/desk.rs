//! Tests flows that wait for requests and start other flows, on a ticket desk that declares no steps.

use std::collections::{BTreeMap, HashMap};

use envelope::ids;
use envelope::json::Json;
use flows::sorted::Sorted;
use flows::{FlowState, Heartbeat, Kinds, Silence, Survey};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;

use super::*;
use crate::commands::flows::batch::Batch;
use crate::commands::flows::linked::{self, Elsewhere, Linked};
use crate::commands::flows::reading::Reading;
use crate::commands::flows::stuck::{Report, Stuck};
use crate::commands::flows::uncovered::is_uncovered;
use crate::commands::flows::waiting::Seen;

/// An order is held until it is paid. Its cancellation holds the seat for the next in line, and a concert's refunds its
/// orders.
fn services() -> Vec<ServiceEntry> {
    let roles = [
        ("held", vec!["entry"]),
        ("paid", vec!["note"]),
        ("completed", vec!["end"]),
        ("cancelled", vec!["failure", "end"]),
        ("concert_off", vec!["entry"]),
        ("refunded", vec!["end"]),
    ];
    let events = roles.map(|(name, role)| json!({ "type": format!("desk.{name}.v1"), "revision": 1, "outcome": role }));
    let reactions = [
        ("note", "held", None),
        ("complete", "paid", Some("desk.completed")),
        ("waitlist", "cancelled", Some("desk.held")),
        ("import", "ordered", Some("desk.held")),
        ("refund-all", "concert_off", Some("desk.refunded")),
    ];
    let reactions = reactions.map(|(name, on, emits)| {
        json!({ "subscriber": name, "on": format!("desk.{on}"), "majors": [1], "emits": Vec::from_iter(emits) })
    });
    let actions = [("hold", "held"), ("pay", "paid"), ("cancel", "cancelled"), ("call-off", "concert_off")];
    let actions = actions.map(|(name, event)| json!({ "name": name, "emits": [format!("desk.{event}")] }));
    let desk = json!({ "service": "desk", "facts": events, "reactions": reactions, "actions": actions });
    vec![serde_json::from_value(desk).unwrap()]
}

pub(crate) fn kinds() -> Kinds {
    let roles = json!({ "rests": ["desk.held"], "routes": { "desk/pay": "POST /pay" } });
    Kinds::new(&services(), &[], [].into()).with_roles(&serde_json::from_value::<Roles>(roles).unwrap())
}

/// An event's name, its key, the key of the flow that its header names, and the stream sequence of its cause.
type Row = (&'static str, &'static str, &'static str, Option<u128>);

/// Order A is cancelled, which holds B for the next in line. B is cancelled in turn, and C is paid.
const WAITING_LIST: [Row; 7] = [
    ("held", "A", "A", None),
    ("cancelled", "A", "A", None),
    ("held", "B", "A", Some(2)),
    ("cancelled", "B", "B", None),
    ("held", "C", "B", Some(4)),
    ("paid", "C", "C", None),
    ("completed", "C", "C", Some(6)),
];

fn stream(rows: &[Row]) -> Vec<RecordedEvent> {
    let stored = |(sequence, (name, key, header, cause)): (u64, &Row)| {
        let sample = SampleEvent { id: sequence.into(), cause: *cause, ..created() };
        let mut event = SampleEvent { key_sequence: 0, data: json!({}), ..sample }.stored(sequence, 0);
        event.metadata.event_type = format!("desk.{name}.v1").parse().unwrap();
        event.metadata.source = "urn:mesh:desk".to_owned();
        event.metadata.emitter = format!("desk/publish-{name}@1");
        event.metadata.key = (*key).to_owned();
        event.metadata.correlation_id = ids::flow(header);
        event
    };
    (1..).zip(rows).map(stored).collect()
}

/// Interleaved flows, some of which start others or publish events about their keys.
pub(crate) fn random_stream(random: &mut fastrand::Rng) -> Vec<RecordedEvent> {
    let samples = stream(&WAITING_LIST);
    let mut events: Vec<RecordedEvent> = Vec::new();
    for sequence in 1..=80 {
        let mut event = samples[random.usize(..samples.len())].clone();
        let cause = events.get(random.usize(..=events.len() * 2)).map(|cause| &cause.metadata);
        let same_key = cause.filter(|_| random.u8(..4) > 0).map(|cause| cause.key.clone());
        let key = same_key.unwrap_or_else(|| format!("K-{}", random.u8(..25)));
        event.stream_sequence = sequence;
        event.metadata.id = uuid::Uuid::from_u128(sequence.into());
        event.metadata.causation_id = cause.map(|cause| cause.id);
        event.metadata.correlation_id = cause.map_or(ids::flow(&key), |cause| cause.correlation_id);
        event.metadata.sequence = events.iter().filter(|it| it.metadata.key == key).count() as u64 + 1;
        event.metadata.key = key;
        events.push(event);
    }
    events
}

/// The flows, ordered by key, and their links.
fn scanned(rows: &[Row]) -> (Vec<Timeline>, flows::links::Links) {
    let kinds = kinds();
    let mut sorted = Sorted::default();
    stream(rows).into_iter().for_each(|event| sorted.add(&kinds, event));
    let Batch { mut flows, links, .. } = Batch::new(sorted, &kinds, at(1_000));
    flows.sort_by_key(Timeline::name);
    (flows, links)
}

fn reading(key: &str, rows: &[Row]) -> Reading {
    let kinds = kinds();
    let mut reading = Reading::new(ids::flow(key));
    reading.has_causes = true;
    stream(rows).into_iter().for_each(|event| reading.add(&kinds, event, Json::default));
    reading
}

/// The report of `flows stuck` when the desk gives this reply to every request.
fn report(rows: &[Row], reply: &Result<Value, Silence>, open: bool) -> Report {
    let kinds = kinds();
    let (flows, links) = scanned(rows);
    let (open_flows, closed): (Vec<_>, Vec<_>) = flows.into_iter().partition(|flow| flow.state.is_open());
    let mut survey = Survey::new(&kinds, &links, &open_flows, &BTreeMap::new());
    for request in survey.requests().into_values().flatten() {
        survey.add("desk", &request, reply.clone().map(|reply| serde_json::from_value(reply).unwrap()));
    }
    let command = Stuck { since: Some("1h".parse().unwrap()), service: None, open };
    let mut report = Report::new(command.since.unwrap().before(at(1_000)), at(1_000));
    command.add(&mut report, &open_flows, &survey.waits(at(1_000)), &closed, HashMap::new());
    report
}

/// A reply in which these subscribers have handled the events at these stream sequences.
fn handled(deliveries: &[(&str, u128)]) -> Result<Value, Silence> {
    let delivery = |(subscriber, id): &(&str, u128)| {
        let event_id = Uuid::from_u128(*id);
        json!({ "event_id": event_id, "subscriber": subscriber, "state": "handled" })
    };
    Ok(json!({ "deliveries": Vec::from_iter(deliveries.iter().map(delivery)), "unpublished": [], "is_complete": true }))
}

#[test]
fn an_entry_event_from_a_subscriber_begins_a_flow_that_a_webhook_finishes() {
    let (flows, _) = scanned(&WAITING_LIST);
    let rows: Vec<_> =
        flows.iter().map(|flow| (flow.name(), flow.state, flow.events.len(), flow.anomalies.len())).collect();
    let expected = [("A", FlowState::Cancelled, 2), ("B", FlowState::Cancelled, 2), ("C", FlowState::Completed, 3)];
    let expected = expected.map(|(key, state, events)| (key.to_owned(), state, events, 0));
    assert_eq!(rows, expected);
    assert!(report(&WAITING_LIST, &handled(&[]), false).is_fine());
}

#[test]
fn a_flow_shows_the_one_that_started_it_and_those_that_it_started() {
    let links = |reading: &Reading| json!(Linked::new(reading, &linked::started_timelines(reading, &kinds(), at(0))));
    let mut of_b = reading("B", &WAITING_LIST);
    let expected = json!({
        "started_by": [{ "flow_id": ids::flow("A"), "key": "A", "presumed": false }],
        "started": [{
            "flow_id": ids::flow("C"), "key": "C", "event": "desk.held",
            "finished": true, "ended_with": ["desk.completed"]
        }],
    });
    assert_eq!(links(&of_b), expected);
    assert_eq!(links(&reading("B", &WAITING_LIST[..6]))["started"][0]["finished"], false);

    of_b.has_causes = false;
    of_b.unread = Some(200_000);
    let unsure = links(&of_b);
    assert_eq!(unsure["started_by"][0]["presumed"], true);
    assert_eq!(unsure["started"][0]["finished"], Value::Null);
}

#[test]
fn an_order_shows_its_refund_in_the_flow_of_its_concert() {
    let rows = [
        ("held", "A", "A", None),
        ("paid", "A", "A", None),
        ("completed", "A", "A", Some(2)),
        ("concert_off", "GIG", "GIG", None),
        ("refunded", "A", "GIG", Some(4)),
        ("refunded", "B", "GIG", Some(4)),
    ];
    let order = reading("A", &rows);
    assert_eq!(order.timeline(&kinds(), at(0)).unwrap().ended_with, ["desk.completed"]);
    let elsewhere = json!(Elsewhere::new(&order, &kinds(), &[].into(), at(0)));
    let shown: Vec<_> =
        elsewhere["elsewhere"].as_array().unwrap().iter().map(|it| [&it["type"], &it["flow"]]).collect();
    assert_eq!(shown, [["desk.refunded.v1", "GIG"]]);
}

#[test]
fn a_flow_that_waits_for_a_webhook_is_healthy_and_blames_no_handler() {
    let rows = &WAITING_LIST[..1];
    let reply = handled(&[("note", 1)]);
    assert_eq!(
        report(rows, &reply, false).to_string(),
        "every flow that began since 2026-01-31T08:30:01.000Z is on time\n"
    );
    let expected = "\
1 flow that began since 2026-01-31T08:30:01.000Z is open and on time

1 x Paid of desk, the oldest since 1000 ms
  a request from outside, as it rests at Held: Paid, from POST /pay of desk
  A
";
    assert_eq!(report(rows, &reply, true).to_string(), expected);
}

#[test]
fn a_flow_is_stuck_without_a_deadline_only_if_it_is_known_that_nothing_moves_it() {
    let paid = [("held", "A", "A", None), ("paid", "A", "A", None)];
    let slow = Err(Silence::Unanswered("it has not answered in time".to_owned()));
    for (reply, is_fine, list, cause) in [
        (handled(&[("note", 1)]), true, "groups", Value::Null),
        (handled(&[("note", 1), ("complete", 2)]), false, "groups", json!("nothing_emitted")),
        (Err(Silence::NobodyListens), false, "groups", json!("subscriber_down")),
        (slow, true, "unchecked", json!("unknown")),
    ] {
        let report = report(&paid, &reply, false);
        assert_eq!((report.is_fine(), &json!(report)[list][0]["cause"]), (is_fine, &cause), "{report}");
        assert_eq!(report.to_string().contains("is on time"), cause.is_null(), "{report}");
    }
}

#[test]
fn a_finished_flow_may_still_answer_its_starter_until_its_deliveries_are_settled() {
    let (flows, links) = scanned(&WAITING_LIST[..4]);
    let kinds = kinds();
    let services = services();
    let seen = Seen::new(&kinds, &services, &links, 4, &flows);
    for (watermark, expected) in [(None, vec![]), (Some(3), vec![]), (Some(4), vec![ids::flow("B")])] {
        let handlers = json!([{ "subscriber": "waitlist", "watermark": watermark }]);
        let beat = json!({ "service": "desk", "instance": ORDER, "handlers": handlers });
        let beat: Heartbeat = serde_json::from_value(beat).unwrap();
        let heartbeats = [("desk".to_owned(), vec![beat])].into();
        let settled = seen.linked.iter().filter(|(_, deliveries)| deliveries.are_settled(&heartbeats));
        assert_eq!(Vec::from_iter(settled.map(|(flow_id, _)| *flow_id)), expected, "{watermark:?}");
    }
}

#[test]
fn an_event_whose_subscriber_starts_flows_needs_no_kind() {
    let (flows, _) = scanned(&[("ordered", "import-1", "import-1", None), ("paid", "lost", "lost", None)]);
    let uncovered = flows.iter().filter(|flow| is_uncovered(flow, &kinds(), &services()));
    assert_eq!(Vec::from_iter(uncovered.map(Timeline::name)), ["lost"]);
}
