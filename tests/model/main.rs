//! Explores every possible history of one order. The three services' decisions run on an in-memory bus that delivers in any
//! order, repeats events under new ids, and lets the customer and the deadline cancel at any moment.
//!
//! The model runs the same pure decision tables as the services, and simulates only their stores. Other suites use real
//! processes, brokers and faults: they can find a bug, while this one shows that the tables have none.

mod world;

use std::collections::{BTreeMap, HashSet, VecDeque};

use world::{Event, Resources, Step, World};

/// Visits every reachable state, and returns those in which nothing is left to deliver.
fn explore(resources: Resources) -> Vec<World> {
    let first = World::with_a_placed_order(resources);
    let mut seen = HashSet::from([format!("{first:?}")]);
    let mut open = VecDeque::from([first]);
    let mut quiet = Vec::new();
    while let Some(world) = open.pop_front() {
        world.check();
        if world.is_quiet() {
            world.check_end();
            quiet.push(world.clone());
        }
        for step in world.steps() {
            let next = world.after(step);
            if seen.insert(format!("{next:?}")) {
                open.push_back(next);
            }
        }
    }
    quiet
}

/// Counts the final states by their set of published events.
fn event_sets(quiet: &[World]) -> BTreeMap<Vec<Event>, usize> {
    let mut event_sets = BTreeMap::new();
    for world in quiet {
        *event_sets.entry(world.published().collect()).or_default() += 1;
    }
    event_sets
}

#[test]
fn every_interleaving_ends_legally_with_money_and_stock_conserved() {
    for funds in [true, false] {
        for stock in [true, false] {
            let quiet = explore(Resources { funds, stock });
            assert!(!quiet.is_empty(), "nothing was explored");
        }
    }
}

#[test]
fn exactly_the_expected_event_sets_are_reachable() {
    use Event::{
        InventoryFailed as Failed, InventoryReleased as Released, InventoryReserved as Reserved,
        OrderCancelled as Cancelled, OrderConfirmed as Confirmed, OrderCreated as Created, PaymentDeclined as Declined,
        PaymentProcessed as Paid, RefundIssued as Refunded,
    };
    let cases: [(Resources, Vec<Vec<Event>>); 3] = [
        (
            Resources { funds: true, stock: true },
            vec![
                vec![Created, Confirmed, Paid, Reserved],
                // Cancelled while it was in flight: before the charge, before the reservation, after it.
                vec![Created, Cancelled, Declined],
                vec![Created, Cancelled, Paid, Refunded, Failed],
                vec![Created, Cancelled, Paid, Refunded, Reserved, Released],
            ],
        ),
        (
            Resources { funds: true, stock: false },
            vec![vec![Created, Cancelled, Declined], vec![Created, Cancelled, Paid, Refunded, Failed]],
        ),
        (Resources { funds: false, stock: true }, vec![vec![Created, Cancelled, Declined]]),
    ];
    for (resources, expected) in cases {
        let mut expected: Vec<Vec<Event>> = expected
            .into_iter()
            .map(|mut set| {
                set.sort_unstable();
                set
            })
            .collect();
        expected.sort_unstable();
        let reached: Vec<Vec<Event>> = event_sets(&explore(resources)).into_keys().collect();
        assert_eq!(reached, expected, "{resources:?}");
    }
}

#[test]
fn without_a_cancellation_funds_and_stock_decide_the_outcome() {
    for funds in [true, false] {
        for stock in [true, false] {
            let mut world = World::with_a_placed_order(Resources { funds, stock });
            while let Some(step) = world.steps().into_iter().find(|step| matches!(step, Step::Deliver(..))) {
                world = world.after(step);
            }
            world.check_end();
            assert_eq!(world.published().any(|event| event == Event::OrderConfirmed), funds && stock);
        }
    }
}
