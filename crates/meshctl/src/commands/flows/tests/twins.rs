//! Tests that a dual-published event is one line of the timeline.

use super::*;

/// [`failed`] as published by a build that has two major versions.
fn both_versions() -> [SampleEvent; 2] {
    let older = SampleEvent { occurrence: Some(3), ..failed() };
    let newer = SampleEvent {
        id: 33,
        event_type: "inventory.inventory_failed.v2",
        key_sequence: 2,
        data: json!({
            "order_id": ORDER, "reason": "out_of_stock",
            "shortages": [{ "sku": "mug", "requested": 2, "missing": 2 }]
        }),
        ..SampleEvent { occurrence: Some(3), ..failed() }
    };
    [older, newer]
}

/// A refunded order. The refund's cause is the version that payments handled.
fn flow(cause: u128) -> Vec<RecordedEvent> {
    let [older, newer] = both_versions();
    vec![
        created().stored(11, 3),
        processed().stored(14, 44),
        older.stored(15, 190),
        newer.stored(16, 190),
        SampleEvent { cause: Some(cause), ..refunded() }.stored(19, 310),
        cancelled().stored(23, 420),
    ]
}

#[test]
fn dual_published_versions_are_one_line_whichever_was_handled() {
    let expected = "\
order 0198c2f0-0000-7000-8000-000000000001: finished with OrderCancelled after 412 ms, 5 events

    +0 ms  orders     OrderCreated            2 x mug, 39.98 EUR        place-order
   +41 ms  payments     PaymentProcessed      39.98 EUR                 charge-customer, because of OrderCreated
  +187 ms  inventory      InventoryFailed     out_of_stock, 0 of 2 mug  reserve-stock, because of PaymentProcessed, \
published as v1+v2
  +302 ms  payments         RefundIssued      39.98 EUR, out_of_stock   refund-failed-order, because of InventoryFailed
  +412 ms  orders             OrderCancelled  out_of_stock              cancel-refunded-order, because of RefundIssued
";
    for cause in [3, 33] {
        let timeline = timeline_at(flow(cause), 5_000);
        assert_eq!(timeline.to_string(), expected);
        assert_eq!(timeline.anomalies, Vec::<String>::new(), "both versions are in inventory's key sequence");
        let failed = &timeline.events[2];
        assert_eq!((failed.id, failed.occurrence_id), (Uuid::from_u128(3), Uuid::from_u128(3)));
        assert_eq!((failed.event_type.as_str(), failed.last_place()), ("inventory.inventory_failed.v1", 16));
    }
}

#[test]
fn the_stream_order_of_the_versions_does_not_change_the_line() {
    let [older, newer] = both_versions();
    let events = |sequences: [u64; 2]| {
        vec![created().stored(11, 3), older.stored(sequences[0], 9), newer.stored(sequences[1], 9)]
    };
    let forth = timeline_at(events([15, 16]), 500);
    let back = timeline_at(events([16, 15]), 500);
    assert_eq!(forth.events[1].event_type, back.events[1].event_type);
    assert_eq!(back.events[1].twins[0].stream_sequence, 15);
}

#[test]
fn duplicates_and_conflicts_are_detected_for_either_version() {
    let [older, newer] = both_versions();
    let other =
        SampleEvent { data: json!({ "reason": "unknown_sku" }), ..both_versions().into_iter().next_back().unwrap() };
    let events =
        vec![older.stored(1, 0), newer.stored(2, 0), newer.stored(3, 0), older.stored(4, 0), other.stored(5, 0)];
    let event = timeline_at(events, 10).events.remove(0);
    assert_eq!((event.duplicates, event.conflicts), (vec![3, 4], vec![5]));
}

/// After the first major version is retired, services still deduplicate by its id.
#[test]
fn a_newer_version_alone_keeps_its_occurrence_id() {
    let [_, newer] = both_versions();
    let event = timeline_at(vec![newer.stored(1, 0)], 10).events.remove(0);
    assert_eq!((event.id, event.occurrence_id), (Uuid::from_u128(33), Uuid::from_u128(3)));
    assert!(event.twins.is_empty());
}

#[test]
fn a_missing_version_is_a_sequence_gap() {
    let mut events = flow(3);
    events.remove(3);
    let later = SampleEvent { id: 9, event_type: "inventory.inventory_released.v1", key_sequence: 3, ..failed() };
    events.push(later.stored(24, 500));
    assert_eq!(timeline_at(events, 5_000).anomalies, ["event number 2 of inventory is not in the stream"]);
}

#[test]
fn the_line_has_the_body_of_the_newest_version_and_json_has_each() {
    let [older, newer] = both_versions();
    let newer = SampleEvent { data: json!({ "reason": "recalled" }), ..newer };
    let timeline = timeline_at(vec![newer.stored(1, 0), older.stored(2, 0)], 10);
    assert_eq!(timeline.events[0].phrase, "recalled");
    let bodies = [(1, (&newer.data).into()), (2, (&older.data).into())].into();
    let shown = json!(super::super::ExactTimeline::new(timeline, bodies, &[].into()));
    let event = &shown["facts"][0];
    assert_eq!((&event["phrase"], &event["twins"][0]["data"]), (&json!("recalled"), &newer.data));
    assert_eq!((&event["type"], &event["data"]), (&json!(older.event_type), &older.data));
}
