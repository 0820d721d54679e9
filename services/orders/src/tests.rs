//! Tests the operations and the timer against the catalogue. `tests/shop/catalogue.rs` tests the subscribers.

use std::collections::BTreeSet;

use events::catalogue;
use sagamesh::Timer;
use sagamesh::http::Operation;

use crate::deadline;
use crate::http::{CancelOrder, PlaceOrder};

#[test]
fn the_actions_match_the_catalogue_entry() {
    let entry = catalogue::service("orders").unwrap();
    let acts = BTreeSet::from([PlaceOrder::NAME, CancelOrder::NAME, deadline::OrderDeadline::NAME]);
    assert_eq!(acts, entry.actions.iter().map(|action| action.name.as_str()).collect());
}
