//! A fact that is told in two majors is one line of its story.

use super::*;

/// [`failed`] as a build publishes it that knows two majors.
fn twins() -> [Said; 2] {
    let older = Said { occurrence: Some(3), ..failed() };
    let newer = Said {
        id: 33,
        event_type: "inventory.inventory_failed.v2",
        key_sequence: 2,
        data: json!({
            "order_id": ORDER, "reason": "out_of_stock",
            "shortages": [{ "sku": "mug", "requested": 2, "missing": 2 }]
        }),
        ..Said { occurrence: Some(3), ..failed() }
    };
    [older, newer]
}

/// The refund names the major that payments handled.
fn flow(cause: u128) -> Vec<StoredFact> {
    let [older, newer] = twins();
    vec![
        created().stored(11, 3),
        processed().stored(14, 44),
        older.stored(15, 190),
        newer.stored(16, 190),
        Said { cause: Some(cause), ..refunded() }.stored(19, 310),
        cancelled().stored(23, 420),
    ]
}

#[test]
fn twins_are_one_line_whichever_of_them_was_handled() {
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
        let timeline = told(flow(cause), 5_000);
        assert_eq!(timeline.to_string(), expected);
        assert_eq!(timeline.anomalies, Vec::<String>::new(), "both have a number in inventory's row of numbers");
        let failed = &timeline.facts[2];
        assert_eq!((failed.id, failed.occurrence_id), (Uuid::from_u128(3), Uuid::from_u128(3)));
        assert_eq!((failed.event_type.as_str(), failed.last_place()), ("inventory.inventory_failed.v1", 16));
    }
}

#[test]
fn the_order_in_which_they_are_stored_makes_no_difference_to_the_line() {
    let [older, newer] = twins();
    let facts =
        |places: [u64; 2]| vec![created().stored(11, 3), older.stored(places[0], 9), newer.stored(places[1], 9)];
    let (forth, back) = (told(facts([15, 16]), 500), told(facts([16, 15]), 500));
    assert_eq!(forth.facts[1].event_type, back.facts[1].event_type);
    assert_eq!(back.facts[1].twins[0].stream_sequence, 15);
}

#[test]
fn copies_of_either_twin_are_duplicates_and_other_content_is_a_conflict() {
    let [older, newer] = twins();
    let other = Said { data: json!({ "reason": "unknown_sku" }), ..twins().into_iter().next_back().unwrap() };
    let facts =
        vec![older.stored(1, 0), newer.stored(2, 0), newer.stored(3, 0), older.stored(4, 0), other.stored(5, 0)];
    let fact = told(facts, 10).facts.remove(0);
    assert_eq!((fact.duplicates, fact.conflicts), (vec![3, 4], vec![5]));
}

/// When the first major is published no more, its id is still what services remember.
#[test]
fn a_newer_major_alone_is_asked_about_by_its_occurrence() {
    let [_, newer] = twins();
    let fact = told(vec![newer.stored(1, 0)], 10).facts.remove(0);
    assert_eq!((fact.id, fact.occurrence_id), (Uuid::from_u128(33), Uuid::from_u128(3)));
    assert!(fact.twins.is_empty());
}

#[test]
fn a_missing_twin_is_a_hole() {
    let mut facts = flow(3);
    facts.remove(3);
    let later = Said { id: 9, event_type: "inventory.inventory_released.v1", key_sequence: 3, ..failed() };
    facts.push(later.stored(24, 500));
    assert_eq!(told(facts, 5_000).anomalies, ["event number 2 of inventory is not in the stream"]);
}
