//! One replay and one small search. The others are in `replay/`.

use crate::project::{Project, finds, flow};

#[test]
fn a_committed_capture_of_a_compensation_replays_identically() {
    let printed = Project::shop().expect(0, &["replay", &flow("out_of_stock")]);
    assert!(printed.contains(": the same;"), "{printed}");
}

#[test]
fn a_join_that_fires_twice_is_found() {
    // The request, one delivery to payments, two to inventory and three to orders.
    finds(&Project::with_orders("eager-join"), "confirmed", "it ended 2 times with OrderConfirmed", 7);
}
