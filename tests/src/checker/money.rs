//! Checks that money is conserved: no double charge, no charge left on a cancelled order, and a ledger that matches the events.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::stream::Events;
use super::{Asked, Check, Evidence, LedgerEntry, Record};

const CHARGED: &str = "payments.payment_processed.v1";
const REFUNDED: &str = "payments.refund_issued.v1";

pub(super) fn check(evidence: &Evidence, record: &Record, events: &Events<'_>) -> Check {
    let mut check = Check::new("money");
    for (&customer_id, &paid_in) in &record.deposits {
        account(&mut check, evidence, record, events, customer_id, paid_in);
    }
    for entry in &evidence.ledger {
        check.ensure(record.deposits.contains_key(&entry.customer_id), || {
            format!("customer {} has an account that no client opened", entry.customer_id)
        });
    }
    for (&order_id, asked) in &record.orders {
        order(&mut check, evidence, events, order_id, asked);
    }
    for entry in evidence.ledger.iter().filter(|entry| matches!(&*entry.kind, "charged" | "refunded")) {
        check.ensure(entry.order_id.is_some_and(|order_id| record.orders.contains_key(&order_id)), || {
            format!("entry {} of customer {} is about no accepted order", entry.version, entry.customer_id)
        });
    }
    check
}

/// Checks that a customer's deposits equal the balance plus the net charges for orders.
fn account(
    check: &mut Check,
    evidence: &Evidence,
    record: &Record,
    events: &Events<'_>,
    customer_id: Uuid,
    paid_in: i64,
) {
    check.item();
    let entries: Vec<&LedgerEntry> = evidence.ledger.iter().filter(|entry| entry.customer_id == customer_id).collect();
    let versions: Vec<i64> = entries.iter().map(|entry| entry.version).collect();
    check.ensure((1..).zip(&versions).all(|(expected, version)| expected == *version), || {
        format!("the entries of customer {customer_id} are numbered {versions:?}")
    });
    let sum = |kind: &str| entries.iter().filter(|entry| entry.kind == kind).map(|entry| entry.minor).sum::<i64>();
    let deposited = sum("deposited");
    check.ensure(deposited == paid_in, || {
        format!("customer {customer_id} paid in {paid_in} and {deposited} were booked")
    });
    let balance = deposited - sum("charged") + sum("refunded");
    let shown = evidence.shown.balances.get(&customer_id).copied();
    check.ensure(shown == Some(balance) && balance >= 0, || {
        format!("the entries of customer {customer_id} add up to {balance} and the service shows {shown:?}")
    });
    let own: Vec<Uuid> =
        record.orders.iter().filter(|(_, asked)| asked.customer_id == customer_id).map(|(id, _)| *id).collect();
    let published = |kind: &str| {
        let amounts = own.iter().flat_map(|id| events.of_kind(*id, kind));
        amounts.filter_map(|event| event.json()["amount"]["minor"].as_i64()).sum::<i64>()
    };
    let net_charged = published(CHARGED) - published(REFUNDED);
    check.ensure(paid_in == balance + net_charged, || {
        format!("customer {customer_id} paid in {paid_in}, has {balance} left, and the events show net charges of {net_charged}")
    });
}

/// Checks that an order has at most one charge and one matching refund, as its outcome requires.
fn order(check: &mut Check, evidence: &Evidence, events: &Events<'_>, order_id: Uuid, asked: &Asked) {
    check.item();
    let booked = |kind: &str| -> Vec<&LedgerEntry> {
        let of_order = evidence.ledger.iter().filter(|entry| entry.order_id == Some(order_id));
        of_order.filter(|entry| entry.kind == kind).collect()
    };
    let charges = booked("charged");
    let refunds = booked("refunded");
    let counts = (charges.len(), refunds.len());
    check.ensure(matches!(counts, (0, 0) | (1, 0) | (1, 1)), || {
        format!("order {order_id} has {} charges and {} refunds", counts.0, counts.1)
    });
    for refund in &refunds {
        let undone = charges.iter().any(|charge| {
            charge.payment_id == refund.payment_id
                && charge.minor == refund.minor
                && charge.customer_id == refund.customer_id
        });
        check.ensure(undone, || format!("the refund of order {order_id} matches none of its charges"));
    }
    for charge in &charges {
        check.ensure(charge.minor == asked.total && charge.customer_id == asked.customer_id, || {
            format!(
                "order {order_id} costs customer {} {}, but the charge is {charge:?}",
                asked.customer_id, asked.total
            )
        });
    }
    let published = (events.of_kind(order_id, CHARGED).len(), events.of_kind(order_id, REFUNDED).len());
    check.ensure(published == counts, || {
        format!("order {order_id}: booked {counts:?}, published {published:?} (charges, refunds)")
    });
    let state = evidence.payments.get(&order_id).map_or("nothing", |payment| payment.state.as_str());
    let by_state = BTreeMap::from([("charged", (1, 0)), ("refunded", (1, 1))]).get(state).copied().unwrap_or((0, 0));
    check.ensure(by_state == counts, || {
        format!("order {order_id} is {state} at payments, but the ledger has {counts:?}")
    });
    let status = evidence.orders.get(&order_id).map_or("unknown", |order| order.status.as_str());
    let allowed = match status {
        "confirmed" => counts == (1, 0),
        "cancelled" => matches!(counts, (0, 0) | (1, 1)),
        _ => false,
    };
    check
        .ensure(allowed, || format!("order {order_id} is {status} with {} charges and {} refunds", counts.0, counts.1));
}
