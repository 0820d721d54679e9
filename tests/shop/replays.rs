//! One replay and one small search. The others are in `replay/`.

use crate::project::{self, finds, flow};

#[tokio::test]
async fn a_committed_capture_of_a_compensation_replays_identically() {
    let printed = project::shop().expect(0, &["replay", &flow("out_of_stock")]).await.printed();
    assert!(printed.contains(": the same;"), "{printed}");
}

#[tokio::test]
async fn a_join_that_fires_twice_is_found() {
    // The request, one delivery to payments, two to inventory and three to orders.
    finds(&project::with_orders("eager-join"), "confirmed", "it ended 2 times with OrderConfirmed", 7).await;
}
