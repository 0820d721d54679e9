//! Tests the timelines of `meshctl flows`.

pub(super) mod desk;
mod states;
mod twins;
mod why;

use envelope::{EventType, Metadata, RawMessage, Timestamp};
use serde_json::{Value, json};
use uuid::Uuid;

use flows::RecordedEvent;
use flows::Timeline;

const ORDER: Uuid = Uuid::from_u128(0x0198_c2f0_0000_7000_8000_0000_0000_0001);
/// 2026-01-31T09:30:00.000Z
const START_MS: i64 = 1_769_851_800_000;

fn at(millis: i64) -> Timestamp {
    Timestamp::from_offset(
        time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(START_MS + millis) * 1_000_000).unwrap(),
    )
}

/// An event of the flow under test.
struct SampleEvent {
    id: u128,
    cause: Option<u128>,
    emitter: &'static str,
    event_type: &'static str,
    at_ms: i64,
    key_sequence: u64,
    occurrence: Option<u128>,
    data: Value,
}

impl SampleEvent {
    fn stored(&self, stream_sequence: u64, stored_ms: i64) -> RecordedEvent {
        let event_type: EventType = self.event_type.parse().unwrap();
        let service = self.emitter.split('/').next().unwrap();
        let metadata = Metadata {
            id: Uuid::from_u128(self.id),
            source: format!("urn:mesh:{service}"),
            event_type: event_type.clone(),
            time: at(self.at_ms),
            key: ORDER.to_string(),
            revision: 1,
            correlation_id: ORDER,
            causation_id: self.cause.map(Uuid::from_u128),
            sequence: self.key_sequence,
            emitter: self.emitter.to_owned(),
            hops: 0,
            trace: None,
            occurrence_id: self.occurrence.map(Uuid::from_u128),
            extensions: Vec::new(),
        };
        let raw = RawMessage {
            subject: envelope::Subject::new(&event_type, &metadata.key).unwrap().to_string(),
            headers: metadata.to_headers().unwrap(),
            body: self.data.to_string().into_bytes(),
        };
        RecordedEvent::new(stream_sequence, at(stored_ms), &raw).unwrap()
    }
}

fn euro(minor: i64) -> Value {
    json!({ "minor": minor, "currency": "EUR", "scale": 2 })
}

fn created() -> SampleEvent {
    SampleEvent {
        id: 1,
        cause: None,
        emitter: "orders/place-order@1.0",
        event_type: "orders.order_created.v1",
        at_ms: 0,
        key_sequence: 1,
        occurrence: None,
        data: json!({ "order_id": ORDER, "total": euro(3998), "lines": [{ "sku": "mug", "quantity": 2 }] }),
    }
}

fn processed() -> SampleEvent {
    SampleEvent {
        id: 2,
        cause: Some(1),
        emitter: "payments/charge-customer@1.0",
        event_type: "payments.payment_processed.v1",
        at_ms: 41,
        key_sequence: 1,
        occurrence: None,
        data: json!({ "order_id": ORDER, "amount": euro(3998) }),
    }
}

fn failed() -> SampleEvent {
    SampleEvent {
        id: 3,
        cause: Some(2),
        emitter: "inventory/reserve-stock@1.0",
        event_type: "inventory.inventory_failed.v1",
        at_ms: 187,
        key_sequence: 1,
        occurrence: None,
        data: json!({
            "order_id": ORDER, "reason": "out_of_stock",
            "shortages": [{ "sku": "mug", "requested": 2, "available": 0 }]
        }),
    }
}

fn refunded() -> SampleEvent {
    SampleEvent {
        id: 4,
        cause: Some(3),
        emitter: "payments/refund-failed-order@1.0",
        event_type: "payments.refund_issued.v1",
        at_ms: 302,
        key_sequence: 2,
        occurrence: None,
        data: json!({ "order_id": ORDER, "amount": euro(3998), "reason": "out_of_stock" }),
    }
}

fn cancelled() -> SampleEvent {
    SampleEvent {
        id: 5,
        cause: Some(4),
        emitter: "orders/cancel-refunded-order@1.0",
        event_type: "orders.order_cancelled.v1",
        at_ms: 412,
        key_sequence: 2,
        occurrence: None,
        data: json!({ "order_id": ORDER, "reason": "out_of_stock" }),
    }
}

fn timeline_at(events: Vec<RecordedEvent>, now_ms: i64) -> Timeline {
    Timeline::new(ORDER, events, &events::flow::all(), at(now_ms)).unwrap()
}

#[test]
fn a_refunded_orders_timeline_is_built_from_its_events() {
    let events = vec![
        created().stored(11, 3),
        processed().stored(14, 44),
        failed().stored(15, 190),
        // The relay of payments was delayed, and then published the event twice.
        refunded().stored(19, 2_802),
        refunded().stored(20, 2_803),
        SampleEvent { at_ms: 2_825, ..cancelled() }.stored(23, 2_830),
    ];
    let expected = "\
order 0198c2f0-0000-7000-8000-000000000001: finished with OrderCancelled after 2825 ms, 5 events, 1 duplicate

     +0 ms  orders     OrderCreated            2 x mug, 39.98 EUR        place-order
    +41 ms  payments     PaymentProcessed      39.98 EUR                 charge-customer, because of OrderCreated
   +187 ms  inventory      InventoryFailed     out_of_stock, 0 of 2 mug  reserve-stock, because of PaymentProcessed
   +302 ms  payments         RefundIssued      39.98 EUR, out_of_stock   refund-failed-order, because of \
InventoryFailed, published 2500 ms later, stored again at 20
  +2825 ms  orders             OrderCancelled  out_of_stock              cancel-refunded-order, because of RefundIssued
";
    assert_eq!(timeline_at(events, 5_000).to_string(), expected);
}

#[test]
fn outstanding_steps_are_shown_with_their_owners() {
    let events = vec![created().stored(11, 3), processed().stored(14, 44)];
    let expected = "\
order 0198c2f0-0000-7000-8000-000000000001: not finished after 41 ms, 2 events

   +0 ms  orders    OrderCreated        2 x mug, 39.98 EUR  place-order
  +41 ms  payments    PaymentProcessed  39.98 EUR           charge-customer, because of OrderCreated

still expected:
  inventory owes InventoryReserved or InventoryFailed or OrderCancelled, because of PaymentProcessed; late by 9959 ms
  orders owes OrderConfirmed or OrderCancelled, because of OrderCreated; due in 80.0 s
";
    assert_eq!(timeline_at(events, 40_000).to_string(), expected);
}

#[test]
fn an_order_that_was_charged_and_cancelled_owes_the_refund_before_it_is_finished() {
    let cancel = SampleEvent { cause: Some(1), emitter: "orders/cancel-order@1.0", ..cancelled() };
    let timeline = timeline_at(vec![created().stored(1, 0), processed().stored(2, 50), cancel.stored(3, 420)], 1_000);
    assert!(!timeline.finished);
    assert_eq!(timeline.ended_with, ["orders.order_cancelled"]);
    let owed: Vec<_> = timeline.expected.iter().map(|step| (step.owner.as_str(), step.expect.clone())).collect();
    assert_eq!(owed, [("payments", vec!["payments.refund_issued".to_owned()])]);
}

#[test]
fn events_are_ordered_by_stream_sequence_not_by_time() {
    let ahead = SampleEvent { at_ms: -7, ..processed() };
    let timeline = timeline_at(vec![ahead.stored(2, 1), created().stored(1, 0)], 10);
    let order: Vec<_> = timeline.events.iter().map(|event| (event.qualified_name(), event.delay_ms)).collect();
    assert_eq!(order, [("orders.order_created", 0), ("payments.payment_processed", -7)]);
    assert!(timeline.to_string().contains("  -7 ms  payments"));
}

#[test]
fn events_of_other_flows_are_left_out() {
    let other = Uuid::from_u128(7);
    assert!(Timeline::new(other, vec![created().stored(1, 0)], &events::flow::all(), at(0)).is_none());
}

#[test]
fn other_content_under_the_same_id_is_an_anomaly_and_no_duplicate() {
    let other = SampleEvent { data: json!({ "order_id": ORDER, "total": euro(1) }), ..created() };
    let timeline = timeline_at(vec![created().stored(1, 0), other.stored(5, 9)], 10);
    assert_eq!(timeline.events[0].conflicts, [5]);
    assert!(timeline.events[0].duplicates.is_empty());
    assert_eq!(timeline.anomalies, ["OrderCreated has other content at 5 than at 1, under one id"]);
}

#[test]
fn field_order_and_nulls_do_not_cause_a_conflict() {
    let mut again = created();
    // Field order and null fields do not change the content.
    again.data =
        json!({ "lines": [{ "quantity": 2, "sku": "mug" }], "total": euro(3998), "order_id": ORDER, "x": null });
    let timeline = timeline_at(vec![created().stored(1, 0), again.stored(5, 9)], 10);
    assert_eq!(timeline.events[0].duplicates, [5]);
}

#[test]
fn sequence_gaps_and_missing_causes_are_anomalies() {
    let refunded = SampleEvent { key_sequence: 3, ..refunded() };
    let timeline = timeline_at(vec![created().stored(1, 0), processed().stored(2, 50), refunded.stored(9, 310)], 400);
    assert_eq!(
        timeline.anomalies,
        [
            "the cause of RefundIssued, 00000000-0000-0000-0000-000000000003, is not in the stream",
            "event number 2 of payments is not in the stream",
        ]
    );
    // The cause may be an event on another key, and those were not read.
    let part = timeline.without_other_keys(7_000_000);
    assert_eq!(part.anomalies, ["event number 2 of payments is not in the stream"]);
    let expected = "
not looked for:
  about other keys than its own: 7000000 events were stored since it began, and --all looks at them
";
    assert!(part.to_string().ends_with(expected), "{part}");
}

#[test]
fn a_call_that_gave_up_is_an_anomaly_with_its_error() {
    let mut abandoned = processed().stored(2, 50);
    abandoned.metadata.extensions.push(("ce-gaveup".to_owned(), "503 from the bank".to_owned()));
    let events = vec![created().stored(1, 0), abandoned.without_body()];
    let expected = ["the call charge-customer of payments gave up: 503 from the bank"];
    assert_eq!(timeline_at(events.clone(), 400).anomalies, expected);
    let mut outline = flows::Outline::default();
    outline.add(&[], &events);
    let kinds = flows::Kinds::new(&[], &events::flow::all(), [].into());
    assert_eq!(outline.timeline(ORDER, events, &kinds, at(400)).unwrap().anomalies, expected);
}

#[test]
fn each_key_has_its_own_sequence_and_may_span_many_flows() {
    let numbered = |id, key_sequence, key: &str| {
        let mut event = SampleEvent { id, key_sequence, ..processed() }.stored(10 + key_sequence, 50);
        event.metadata.key = key.to_owned();
        event
    };
    let own_key = ORDER.to_string();
    let order = own_key.as_str();
    let anomalies = |numbers: &[(u64, &str)]| {
        let paid = (10..).zip(numbers).map(|(id, (number, key))| numbered(id, *number, key));
        timeline_at(std::iter::once(created().stored(1, 0)).chain(paid).collect(), 400).anomalies
    };
    // The earlier events were published in another flow, or have expired.
    assert_eq!(anomalies(&[(4, order), (5, order)]), [""; 0]);
    // Other orders of the customer were paid in between.
    assert_eq!(anomalies(&[(1, order), (41, "account"), (47, "account")]), [""; 0]);
    assert_eq!(anomalies(&[(4, order), (9, order)]), ["events number 5 to 8 of payments are not in the stream"]);
    assert_eq!(anomalies(&[(41, "account"), (41, "account")]), ["payments gave the number 41 to two events"]);
}

#[test]
fn two_terminal_events_are_an_anomaly() {
    let confirmed = SampleEvent { id: 6, event_type: "orders.order_confirmed.v1", key_sequence: 3, ..cancelled() };
    let events = vec![
        created().stored(1, 0),
        processed().stored(2, 50),
        failed().stored(3, 190),
        refunded().stored(4, 310),
        cancelled().stored(5, 420),
        confirmed.stored(6, 430),
    ];
    assert_eq!(timeline_at(events, 1_000).anomalies, ["it ended in more than one way: OrderCancelled, OrderConfirmed"]);
}

#[test]
fn the_same_end_is_an_anomaly_if_it_is_more_frequent_than_the_entry() {
    let anomalies = |entries: u64, end_keys: &[&str]| {
        let entry = |n: u64| SampleEvent { id: n.into(), key_sequence: 0, ..created() }.stored(n, 0);
        let end = |(n, key): (u64, &&str)| {
            let mut end = SampleEvent { id: n.into(), cause: None, key_sequence: 0, ..cancelled() }.stored(n, 420);
            end.metadata.key = (*key).to_owned();
            end
        };
        let events: Vec<_> = (1..=entries).map(entry).chain((10..).zip(end_keys).map(end)).collect();
        let mut outline = flows::Outline::default();
        outline.add(&[], &events);
        let kinds = flows::Kinds::new(&[], &events::flow::all(), [].into());
        let of_long_flow = outline.timeline(ORDER, events.clone(), &kinds, at(1_000)).unwrap();
        let timeline = timeline_at(events, 1_000);
        assert_eq!(timeline.anomalies, of_long_flow.anomalies);
        timeline.without_other_keys(1).anomalies
    };
    let order = &*ORDER.to_string();
    assert_eq!(anomalies(1, &[order; 7]), ["it ended 7 times with OrderCancelled"]);
    assert_eq!(anomalies(2, &[order; 3]), ["it ended 3 times with OrderCancelled"]);
    assert_eq!(anomalies(2, &[order; 2]), [""; 0], "the key ran through the flow twice");
    assert_eq!(anomalies(1, &[order, "parcel-1", "parcel-2"]), [""; 0], "the flow fans out");
}
