//! The checks of a shop on a library. What they expect follows from the accepted orders alone. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use acceptance::checker::Check;
use acceptance::shop::Service;

use super::evidence::{Cause, Evidence};
use super::order::Order;

const REQUEST: &str = "request";

pub(crate) fn all(placed: &[Order], evidence: &Evidence) -> Vec<Check> {
    let causes: Vec<Cause> = placed.iter().flat_map(causes_of).collect();
    let events = causes.iter().filter(|cause| cause.name != REQUEST);
    let status = |order: &Order| if order.is_in_stock() { "confirmed" } else { "cancelled" };
    let ends = placed.iter().map(|order| (order.id, status(order).to_owned())).collect();
    vec![
        equal("money", &balances(placed), &evidence.accounts),
        equal("ends", &ends, &evidence.orders),
        equal("outbox", &counts(events), &counts(&evidence.events)),
        equal("once", &counts(&causes), &counts(evidence.effects.iter().map(|effect| &effect.cause))),
        order(evidence),
    ]
}

/// Counts the deliveries that have shared a transaction. A run without any proves nothing about batches.
pub(crate) fn batches(evidence: &Evidence) -> Check {
    let deliveries = evidence.effects.iter().filter(|effect| effect.cause.name != REQUEST);
    let sizes = counts(deliveries.map(|effect| (effect.service, &effect.transaction)));
    Check::of("batches", sizes.into_values().filter(|size| *size > 1).sum(), [])
}

fn causes_of(order: &Order) -> impl Iterator<Item = Cause> {
    let ending: &[&str] = if order.is_in_stock() { &["sold"] } else { &["refused", "refunded"] };
    let names = [REQUEST, "placed", "charged"].into_iter().chain(ending.iter().copied());
    names.map(|name| Cause { name: name.to_owned(), customer: order.customer.clone(), order_id: order.id })
}

/// Each sale moves its total from the customer to the seller, and adds to what the customer's saga has counted.
fn balances(placed: &[Order]) -> BTreeMap<(Service, String), i64> {
    let mut balances = BTreeMap::new();
    for order in placed.iter().filter(|order| order.is_in_stock()) {
        *balances.entry((Service::Payments, order.customer.clone())).or_default() -= order.total;
        *balances.entry((Service::Inventory, order.seller.clone())).or_default() += order.total;
        *balances.entry((Service::Orders, order.customer.clone())).or_default() += order.total;
    }
    balances
}

/// Checks that each service has handled a key's events in stream order, across its subscribers and within its batches.
fn order(evidence: &Evidence) -> Check {
    let mut check = Check::new("order");
    let places: BTreeMap<&Cause, usize> = evidence.events.iter().zip(0..).collect();
    let mut latest = BTreeMap::new();
    for effect in &evidence.effects {
        let Some(place) = places.get(&effect.cause) else { continue };
        let Some(previous) = latest.insert((effect.service, &effect.cause.customer), *place) else { continue };
        check.item();
        check.ensure(previous <= *place, || {
            format!("{} handled {:?} before {:?}", effect.service, evidence.events[previous], effect.cause)
        });
    }
    check
}

fn counts<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }
    counts
}

/// Compares two maps, in which a missing entry is the same as zero.
fn equal<K, V>(name: &'static str, expected: &BTreeMap<K, V>, found: &BTreeMap<K, V>) -> Check
where
    K: Ord + Debug,
    V: Default + PartialEq + Debug,
{
    let mut check = Check::new(name);
    let zero = V::default();
    for key in expected.keys().chain(found.keys()).collect::<BTreeSet<_>>() {
        let expected = expected.get(key).unwrap_or(&zero);
        let found = found.get(key).unwrap_or(&zero);
        check.item();
        check.ensure(found == expected, || format!("{key:?}: {found:?} instead of {expected:?}"));
    }
    check
}

#[cfg(test)]
mod tests {
    use acceptance::checker::Report;
    use acceptance::shop::Service::{Inventory, Orders, Payments};

    use super::super::evidence::Effect;
    use super::*;

    /// The checks that fail after `corrupt`. Ada has bought from Bob for 30, and her second order was refunded.
    fn broken(corrupt: impl FnOnce(&mut Evidence)) -> Vec<&'static str> {
        let order = |id, quantity| Order { id, customer: "ada".into(), seller: "bob".into(), quantity, total: 30 };
        let mut evidence = Evidence {
            orders: [(1, "confirmed".into()), (2, "cancelled".into())].into(),
            accounts: [((Payments, "ada".into()), -30), ((Inventory, "bob".into()), 30), ((Orders, "ada".into()), 30)]
                .into(),
            ..Evidence::default()
        };
        for (service, name, order_id, transaction) in [
            (Orders, REQUEST, 1, "a"),
            (Orders, REQUEST, 2, "a"),
            (Payments, "placed", 1, "b"),
            (Payments, "placed", 2, "b"),
            (Inventory, "charged", 1, "c"),
            (Inventory, "charged", 2, "d"),
            (Orders, "sold", 1, "e"),
            (Payments, "refused", 2, "f"),
            (Orders, "refunded", 2, "g"),
        ] {
            let cause = Cause { name: name.into(), customer: "ada".into(), order_id };
            if name != REQUEST {
                evidence.events.push(cause.clone());
            }
            evidence.effects.push(Effect { service, cause, transaction: transaction.into() });
        }
        corrupt(&mut evidence);
        let mut checks = all(&[order(1, 9), order(2, 10)], &evidence);
        checks.push(batches(&evidence));
        Report::new(checks).broken()
    }

    #[test]
    fn each_corruption_fails_its_own_check() {
        assert_eq!(broken(|_| ()), [""; 0]);
        assert_eq!(broken(|it| it.accounts.extend([((Inventory, "bob".into()), 29)])), ["money"]);
        assert_eq!(broken(|it| it.accounts.extend([((Inventory, "eve".into()), 1)])), ["money"]);
        assert_eq!(broken(|it| it.orders.extend([(1, "cancelled".into())])), ["ends"]);
        assert_eq!(broken(|it| it.events.truncate(6)), ["outbox"]);
        assert_eq!(broken(|it| it.effects.truncate(8)), ["once"]);
        assert_eq!(broken(|it| it.effects.extend_from_within(8..)), ["once"]);
        assert_eq!(broken(|it| it.effects.swap(2, 3)), ["order"], "within a batch");
        assert_eq!(broken(|it| it.effects.swap(6, 8)), ["order"], "across subscribers");
        assert_eq!(broken(|it| it.effects[3].transaction = "h".into()), ["batches"]);
    }
}
