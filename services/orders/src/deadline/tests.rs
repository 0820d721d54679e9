//! Tests the deadlines of orders.

use std::sync::Arc;
use std::time::Duration;

use events::{CancelReason, OrderCancelled, OrderOverdue};
use sagamesh::Progress;
use sagamesh_testkit::TestDatabase;
use serde_json::{Value, json};
use uuid::Uuid;

use super::OrderDeadline;
use crate::store;
use crate::testing::{Caller, bed, placement};

const LATER: Duration = Duration::from_secs(60);

/// Stores the order with the number `n` as 0.5.0 did, which scheduled nothing.
async fn place_unscheduled(database: &TestDatabase, n: u128, within: Duration) {
    store::insert(database.pool(), Uuid::from_u128(n), placement(Uuid::max()), Uuid::max(), within).await.unwrap();
    sqlx::query("update flow_state set is_scheduled = false").execute(database.pool()).await.unwrap();
}

/// The orders for which an event is scheduled, to the millisecond of their deadline.
async fn scheduled(database: &TestDatabase) -> Vec<Uuid> {
    let select = "select order_id from mesh.scheduled join flow_state on order_id::text = partition_key
                  where event = 'orders.order_overdue' and abs(extract(epoch from due_at - deadline_at)) <= 0.001
                  order by order_id";
    sqlx::query_scalar(select).fetch_all(database.pool()).await.unwrap()
}

#[tokio::test]
async fn a_deadline_is_scheduled_with_its_order_and_cancelled_when_that_ends() {
    let (database, mut bed) = bed().await;
    let caller = Caller::new(bed.router().unwrap()).await;
    let lines = json!([{ "sku": "pot", "quantity": 1, "unit_price": 1999 }]);
    let order = json!({ "customer_id": Uuid::max(), "currency": "EUR", "lines": lines });
    let placed = caller.request("POST", "/orders").header("Idempotency-Key", "1").json(&order).send().await.unwrap();
    let placed: Value = placed.json().await.unwrap();
    let order_id: Uuid = placed["order_id"].as_str().unwrap().parse().unwrap();
    assert_eq!(bed.tick(&Arc::new(OrderDeadline)).await.unwrap(), Progress::Idle);
    assert_eq!(scheduled(&database).await, [order_id]);

    bed.deliver(&OrderOverdue { order_id }).await.unwrap();
    let cancelled = bed.published::<OrderCancelled>().await.unwrap();
    assert_eq!(cancelled[0].1, OrderCancelled { order_id, reason: CancelReason::Deadline });
    assert_eq!(scheduled(&database).await, Vec::<Uuid>::new());
}

#[tokio::test]
async fn the_open_orders_of_an_earlier_release_keep_their_deadlines() {
    let (database, mut bed) = bed().await;
    let caller = Caller::new(bed.router().unwrap()).await;
    for (n, within) in [(1, Duration::ZERO), (2, LATER), (3, Duration::ZERO)] {
        place_unscheduled(&database, n, within).await;
    }
    let end = sqlx::query("update flow_state set stage = 'confirmed' where order_id = $1");
    end.bind(Uuid::from_u128(3)).execute(database.pool()).await.unwrap();

    for expected in [Progress::More, Progress::More, Progress::Idle] {
        assert_eq!(bed.tick(&Arc::new(OrderDeadline)).await.unwrap(), expected);
    }
    assert_eq!(scheduled(&database).await, [1, 2].map(Uuid::from_u128));
    let metrics = caller.request("GET", "/metrics").send().await.unwrap().text().await.unwrap();
    assert!(metrics.lines().any(|line| line == "saga_stuck_count 1"), "{metrics}");
}
