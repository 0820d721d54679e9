//! Tests upcasting: a stored event of an older major version keeps its meaning.

use envelope::{DecodeError, Event, EventType, decode, encode};
use events::{Contract, InventoryFailed, declare};
use serde_json::{Value, json};

use crate::samples::{self, message};

fn failed(major: u16, body: &Value) -> Result<InventoryFailed, DecodeError> {
    let event_type = EventType { major, ..EventType::of::<InventoryFailed>() };
    decode(&message(&event_type, "any-key", body.to_string().as_bytes())).map(|(_, event)| event)
}

fn body(shortages: &Value) -> Value {
    json!({ "order_id": "01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11", "reason": "out_of_stock", "shortages": shortages })
}

/// Fixed pairs of a stored body and its upcast form.
#[test]
fn inventory_failed_v1_is_upcast_to_v2() {
    let pairs = [
        (json!([]), json!([])),
        (
            json!([{ "sku": "mug", "requested": 4, "available": 1 }, { "sku": "fan", "requested": 1, "available": 0 }]),
            json!([{ "sku": "mug", "requested": 4, "missing": 3 }, { "sku": "fan", "requested": 1, "missing": 1 }]),
        ),
        (
            json!([{ "sku": "mug", "requested": 4_294_967_295_u32, "available": 4_294_967_294_u32 }]),
            json!([{ "sku": "mug", "requested": 4_294_967_295_u32, "missing": 1 }]),
        ),
        // As another publisher may write it, with a field that was added later.
        (
            json!([{ "sku": "mug", "requested": 2.0, "available": 0, "aisle": 7 }]),
            json!([{ "sku": "mug", "requested": 2, "missing": 2 }]),
        ),
    ];
    for (stored, understood) in pairs {
        let upcast = failed(1, &body(&stored)).unwrap_or_else(|error| panic!("{stored}: {error}"));
        assert_eq!(serde_json::to_value(&upcast).expect("JSON"), body(&understood), "{stored}");
    }
}

/// A version 1 body that has no valid meaning is rejected, not guessed at.
#[test]
fn an_invalid_shortage_fails_the_upcast() {
    for available in [json!(4), json!(5), json!(-1), json!("1"), json!(null)] {
        let read = failed(1, &body(&json!([{ "sku": "mug", "requested": 4, "available": available }])));
        assert!(matches!(read, Err(DecodeError::LiftFailed { from: 1, .. })), "{available}: {read:?}");
    }
}

/// Samples with the same file name are one occurrence in two major versions.
#[test]
fn samples_of_one_name_are_equal_in_every_major_version() {
    let older = samples::of_major(&declare::<InventoryFailed>(), 1);
    let newer = samples::of_major(&declare::<InventoryFailed>(), 2);
    assert_eq!(older.len(), newer.len());
    for ((name, older), (same_name, newer)) in older.iter().zip(&newer) {
        assert_eq!(name, same_name);
        let event = failed(2, newer).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(failed(1, older).as_ref(), Ok(&event), "{name}");
        let [version] = InventoryFailed::TWINS else { panic!("expected one older version") };
        let encoded: Value = serde_json::from_slice(&version.encode(&event).expect("a body")).expect("JSON");
        assert_eq!(&encoded, older, "{name}");
        assert_eq!(encode(&event).map(|body| serde_json::from_slice(&body).ok()), Ok(Some(newer.clone())), "{name}");
    }
}

/// The dual-published versions that are declared to consumers are the ones that are published.
#[test]
fn dual_published_versions_match_their_declarations() {
    fn check<C: Contract>() {
        let published: Vec<_> = C::TWINS.iter().map(|version| (version.major(), version.revision())).collect();
        let declared: Vec<_> = C::twins().iter().map(|version| (version.major, version.revision)).collect();
        assert_eq!(published, declared, "{}", EventType::of::<C>());
    }
    check::<InventoryFailed>();
    let dual_published = events::all().into_iter().filter(|event| !event.twins.is_empty()).count();
    assert_eq!(dual_published, 1, "every dual-published event is in this test");
}
