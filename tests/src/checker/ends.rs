//! Checks that every accepted order exists once and has ended, and that its row, its events and the API agree on the outcome.

use uuid::Uuid;

use super::stream::Events;
use super::{Asked, Check, Evidence, Record};

const CREATED: &str = "orders.order_created.v1";
const CONFIRMED: &str = "orders.order_confirmed.v1";
const CANCELLED: &str = "orders.order_cancelled.v1";
/// The event types that move money or stock.
const EFFECTS: [&str; 4] = [
    "payments.payment_processed.v1",
    "payments.refund_issued.v1",
    "inventory.inventory_reserved.v1",
    "inventory.inventory_released.v1",
];

pub(super) fn check(evidence: &Evidence, record: &Record, events: &Events<'_>) -> Check {
    let mut check = Check::new("orders");
    for (&order_id, asked) in &record.orders {
        order(&mut check, evidence, events, order_id, asked);
    }
    for order_id in evidence.orders.keys().filter(|order_id| !record.orders.contains_key(order_id)) {
        check.violated(format!("order {order_id} exists but was never acknowledged to a client"));
    }
    check
}

fn order(check: &mut Check, evidence: &Evidence, events: &Events<'_>, order_id: Uuid, asked: &Asked) {
    check.item();
    let Some(row) = evidence.orders.get(&order_id) else {
        check.violated(format!("order {order_id} was accepted and does not exist"));
        return;
    };
    check.ensure(matches!(&*row.status, "confirmed" | "cancelled"), || format!("order {order_id} is {}", row.status));
    check.ensure(row.stage == row.status, || {
        format!("the flow of order {order_id} is {}, the order is {}", row.stage, row.status)
    });
    check.ensure(row.total == asked.total, || format!("order {order_id} costs {}, not {}", row.total, asked.total));
    let shown = evidence.shown.orders.get(&order_id);
    check.ensure(shown == Some(&(row.status.clone(), row.cancel_reason.clone())), || {
        format!("order {order_id} is shown as {shown:?}, is {row:?}")
    });
    let created = events.of_kind(order_id, CREATED).len();
    check.ensure(created == 1, || format!("order {order_id} was created {created} times"));
    check_terminal_event(check, events, order_id, &row.status, row.cancel_reason.as_deref());
}

/// Checks that there is exactly one terminal event, that it matches the order's row, and that no money or stock moves after a
/// confirmation.
fn check_terminal_event(check: &mut Check, events: &Events<'_>, order_id: Uuid, status: &str, reason: Option<&str>) {
    let of_order = events.of_order(order_id);
    let ends: Vec<(usize, &str)> = of_order
        .iter()
        .enumerate()
        .filter(|(_, event)| matches!(event.kind(), CONFIRMED | CANCELLED))
        .map(|(index, event)| (index, event.kind()))
        .collect();
    let [(index, end)] = ends[..] else {
        check.violated(format!("order {order_id} has the terminal events {ends:?}"));
        return;
    };
    let expected = if status == "confirmed" { CONFIRMED } else { CANCELLED };
    check.ensure(end == expected, || format!("order {order_id} is {status} but {end} was published"));
    let published = of_order[index].json()["reason"].as_str().map(str::to_owned);
    check.ensure(published.as_deref() == reason, || {
        format!("order {order_id} was cancelled for {reason:?} but {published:?} was published")
    });
    let late = of_order[index..].iter().find(|event| EFFECTS.contains(&event.kind()));
    if let (CONFIRMED, Some(late)) = (end, late) {
        check.violated(format!("{} came after order {order_id} was confirmed", late.kind()));
    }
}
