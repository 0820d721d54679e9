//! Checks that stock is conserved: exactly the units of confirmed orders are reserved.

use std::collections::BTreeMap;

use serde_json::Value;
use uuid::Uuid;

use super::stream::{Events, Stored};
use super::{Asked, Check, Evidence, Record};

const RESERVED: &str = "inventory.inventory_reserved.v1";
const RELEASED: &str = "inventory.inventory_released.v1";

pub(super) fn check(evidence: &Evidence, record: &Record, events: &Events<'_>) -> Check {
    let mut check = Check::new("stock");
    let published = net_reserved(events);
    for (sku, &on_hand) in &record.stocked {
        check.item();
        let Some(row) = evidence.stock.get(sku) else {
            check.violated(format!("there is no stock of {sku}"));
            continue;
        };
        check.ensure(row.on_hand == on_hand, || format!("{on_hand} of {sku} were put in, {} are there", row.on_hand));
        check.ensure((0..=row.on_hand).contains(&row.reserved), || {
            format!("{} of {} pieces of {sku} are reserved", row.reserved, row.on_hand)
        });
        let live = evidence.reservations.values().filter(|reservation| reservation.state == "reserved");
        let held: i64 = live.filter_map(|reservation| reservation.pieces.get(sku)).sum();
        let by_events = published.get(sku.as_str()).copied().unwrap_or_default();
        check.ensure(row.reserved == held && held == by_events, || {
            format!("{} of {sku} are reserved; reservations hold {held}, events show {by_events}", row.reserved)
        });
        let shown = evidence.shown.stock.get(sku).copied();
        let expected = (row.on_hand, row.reserved, row.on_hand - row.reserved);
        check.ensure(shown == Some(expected), || format!("{sku} is shown as {shown:?}, is {expected:?}"));
    }
    for (&order_id, asked) in &record.orders {
        order(&mut check, evidence, events, order_id, asked);
    }
    check
}

/// The units per SKU that are reserved and not released, according to the events.
fn net_reserved(events: &Events<'_>) -> BTreeMap<String, i64> {
    let mut pieces = BTreeMap::new();
    for event in &events.first {
        let sign = match event.kind() {
            RESERVED => 1,
            RELEASED => -1,
            _ => continue,
        };
        for (sku, quantity) in lines(event) {
            *pieces.entry(sku).or_default() += sign * quantity;
        }
    }
    pieces
}

fn lines(event: &Stored) -> BTreeMap<String, i64> {
    pieces(&event.json()["lines"])
}

/// Sums an array of order lines into units per SKU.
pub(super) fn pieces(lines: &Value) -> BTreeMap<String, i64> {
    let lines = lines.as_array().map(Vec::as_slice).unwrap_or_default();
    lines
        .iter()
        .map(|line| {
            (line["sku"].as_str().unwrap_or_default().to_owned(), line["quantity"].as_i64().unwrap_or_default())
        })
        .collect()
}

/// Checks that an order has at most one reservation and one release, of exactly the ordered units, as its outcome requires.
fn order(check: &mut Check, evidence: &Evidence, events: &Events<'_>, order_id: Uuid, asked: &Asked) {
    check.item();
    let reserved = events.of_kind(order_id, RESERVED);
    let released = events.of_kind(order_id, RELEASED);
    let counts = (reserved.len(), released.len());
    check.ensure(matches!(counts, (0, 0) | (1, 0) | (1, 1)), || {
        format!("order {order_id} was reserved {} times and released {} times", counts.0, counts.1)
    });
    for event in reserved.iter().chain(&released) {
        check.ensure(lines(event) == asked.pieces, || {
            format!("order {order_id} asked for {:?}, {} says {:?}", asked.pieces, event.kind(), lines(event))
        });
    }
    let names = |events: &[&Stored]| events.first().map(|event| event.json()["reservation_id"].clone());
    check.ensure(released.is_empty() || names(&reserved) == names(&released), || {
        format!("the release for order {order_id} names another reservation")
    });
    let state = evidence.reservations.get(&order_id).map_or("nothing", |reservation| reservation.state.as_str());
    let by_state = match state {
        "reserved" => (1, 0),
        "released" => (1, 1),
        _ => (0, 0),
    };
    check.ensure(by_state == counts, || {
        format!("order {order_id} is {state} at inventory, but its events count {counts:?}")
    });
    let status = evidence.orders.get(&order_id).map_or("unknown", |order| order.status.as_str());
    let allowed = match status {
        "confirmed" => counts == (1, 0),
        "cancelled" => matches!(counts, (0, 0) | (1, 1)),
        _ => false,
    };
    check.ensure(allowed, || {
        format!("order {order_id} is {status}, reserved {} times, released {} times", counts.0, counts.1)
    });
}
