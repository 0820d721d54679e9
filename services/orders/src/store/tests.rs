//! Tests the storage of orders.

use std::time::Duration;

use events::CancelReason;
use sagamesh_testkit::TestDatabase;
use sqlx::error::DatabaseError;
use sqlx::{PgConnection, Postgres, Transaction};
use uuid::Uuid;

use super::{Filter, find, insert, is_backlogged, list, lock, settle};
use crate::domain::{Order, Status};
use crate::testing::{database, placement};

const ALICE: Uuid = Uuid::from_u128(0xa11ce);
const BOB: Uuid = Uuid::from_u128(0xb0b);
const LATER: Duration = Duration::from_secs(60);

/// The order with the number `n`, whose OrderCreated has the number `n + 1000`.
async fn placed(connection: &mut PgConnection, n: u128, customer_id: Uuid, within: Duration) -> Order {
    insert(&mut *connection, Uuid::from_u128(n), placement(customer_id), Uuid::from_u128(n + 1000), within)
        .await
        .unwrap()
}

async fn stage(connection: &mut PgConnection, order_id: Uuid) -> String {
    sqlx::query_scalar("select stage from flow_state where order_id = $1")
        .bind(order_id)
        .fetch_one(&mut *connection)
        .await
        .unwrap()
}

#[tokio::test]
async fn an_order_is_read_as_it_was_placed() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    let order = placed(&mut *connection, 1, ALICE, LATER).await;
    assert_eq!((order.total.minor, order.lines.len(), &order.status, order.version), (2749, 2, &Status::Pending, 1));
    assert_eq!(find(&mut *connection, order.order_id).await.unwrap().as_ref(), Some(&order));
    assert_eq!(stage(&mut *connection, order.order_id).await, "open");
    assert_eq!(find(&mut *connection, Uuid::from_u128(2)).await.unwrap(), None);
    assert_eq!(lock(&mut *connection, Uuid::from_u128(2)).await.unwrap(), None);
}

#[tokio::test]
async fn an_order_is_settled_once_and_its_flow_with_it() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    let ends = [Status::Confirmed, Status::Cancelled(CancelReason::from("a_reason_from_the_future"))];
    for (n, status) in (1..).zip(ends) {
        let order = placed(&mut *connection, n, ALICE, LATER).await;
        let settled = settle(&mut *connection, order.clone(), status.clone()).await.unwrap();
        assert_eq!((&settled.status, settled.version), (&status, 2));
        assert!(settled.updated_at >= settled.created_at);
        assert_eq!(find(&mut *connection, order.order_id).await.unwrap().as_ref(), Some(&settled));
        assert_eq!(stage(&mut *connection, order.order_id).await, status.as_str());
        for stale in [order, settled] {
            let again = settle(&mut *connection, stale, Status::Confirmed).await;
            assert!(matches!(again, Err(sqlx::Error::RowNotFound)), "{again:?}");
        }
    }
}

#[tokio::test]
async fn a_backlog_is_many_waiting_orders_while_others_are_confirmed() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    let mut orders = Vec::new();
    for n in 1..=4 {
        orders.push(placed(&mut *connection, n, ALICE, LATER).await);
    }
    let change = async |set: &'static str| sqlx::query(set).execute(database.pool()).await.unwrap();
    let backlogged = async |most| is_backlogged(database.pool(), most).await.unwrap();
    change("update orders set created_at = now() - interval '1 minute'").await;
    assert!(!backlogged(2).await, "nothing is confirmed, so this is an outage");

    settle(&mut *connection, orders.remove(0), Status::Confirmed).await.unwrap();
    // Ahead of the clock, so that it stays recent however slow the test is.
    change("update orders set updated_at = now() + interval '1 minute'").await;
    assert_eq!([backlogged(2).await, backlogged(3).await], [true, false]);
    change("update orders set created_at = now() + interval '1 minute'").await;
    assert!(!backlogged(2).await, "they have not waited");
}

/// A transaction that does not wait for locks.
async fn impatient(database: &TestDatabase) -> Transaction<'static, Postgres> {
    let mut transaction = database.pool().begin().await.unwrap();
    sqlx::query("set local lock_timeout = '50ms'").execute(&mut *transaction).await.unwrap();
    transaction
}

#[tokio::test]
async fn a_locked_order_makes_others_wait() {
    let database = database().await;
    let mut first = impatient(&database).await;
    let order = placed(&mut first, 1, ALICE, LATER).await;
    first.commit().await.unwrap();
    let mut first = impatient(&database).await;
    assert_eq!(lock(&mut *first, order.order_id).await.unwrap(), Some(order.clone()));
    let waiting = lock(&mut *impatient(&database).await, order.order_id).await.unwrap_err();
    assert_eq!(waiting.as_database_error().and_then(DatabaseError::code).as_deref(), Some("55P03"), "{waiting}");
}

#[tokio::test]
async fn lists_page_through_everything_once_newest_first() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    for n in 1..=9 {
        let order = placed(&mut *connection, n, if n % 3 == 0 { BOB } else { ALICE }, LATER).await;
        if n % 2 == 0 {
            settle(&mut *connection, order, Status::Confirmed).await.unwrap();
        }
    }
    let filter = |customer_id, status| Filter { customer_id, status };
    let cases: [(Filter, &[u128]); 6] = [
        (filter(None, None), &[9, 8, 7, 6, 5, 4, 3, 2, 1]),
        (filter(Some(BOB), None), &[9, 6, 3]),
        (filter(None, Some("confirmed")), &[8, 6, 4, 2]),
        (filter(Some(ALICE), Some("pending")), &[7, 5, 1]),
        (filter(None, Some("cancelled")), &[]),
        (filter(Some(Uuid::from_u128(7)), None), &[]),
    ];
    for (filter, expected) in cases {
        let mut seen = Vec::new();
        let mut before = None;
        loop {
            let page = list(&mut *connection, filter, before, 2).await.unwrap();
            seen.extend(page.iter().map(|order| order.order_id.as_u128()));
            match page.last() {
                Some(last) => before = Some(last.order_id),
                None => break,
            }
        }
        assert_eq!(seen, expected, "{filter:?}");
    }
}

#[tokio::test]
async fn an_invalid_row_is_an_error_that_names_the_order() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    let order = placed(&mut *connection, 1, ALICE, LATER).await;
    sqlx::query("update orders set total = 1").execute(&mut *connection).await.unwrap();
    let error = find(&mut *connection, order.order_id).await.unwrap_err();
    assert!(error.to_string().contains(&format!("order {} has an impossible total", order.order_id)), "{error}");
}

#[tokio::test]
async fn constraints_reject_invalid_orders() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    placed(&mut *connection, 1, ALICE, LATER).await;
    let cases = [
        ("update orders set status = 'cancelled'", "orders_cancel_reason_check"),
        ("update orders set cancel_reason = 'customer'", "orders_cancel_reason_check"),
        ("update orders set status = 'shipped'", "orders_status_check"),
        ("update orders set total = 0", "orders_total_check"),
        ("update orders set lines = '[]'", "orders_lines_check"),
        ("update flow_state set stage = 'lost'", "flow_state_stage_check"),
        ("delete from orders", "flow_state_order_fkey"),
    ];
    for (statement, constraint) in cases {
        let error = sqlx::query(statement).execute(&mut *connection).await.unwrap_err();
        assert_eq!(error.as_database_error().and_then(|error| error.constraint()), Some(constraint), "{statement}");
    }
}

/// These tables only grow, and by default autovacuum would wait until a fifth of their rows are dead.
#[tokio::test]
async fn tables_whose_rows_change_are_vacuumed_early() {
    let database = database().await;
    let early = "select relname::text from pg_class where 'autovacuum_vacuum_scale_factor=0.02' = any (reloptions) \
                 and relnamespace = 'public'::regnamespace order by relname";
    let tables: Vec<String> = sqlx::query_scalar(early).fetch_all(database.pool()).await.unwrap();
    assert_eq!(tables, ["flow_state", "orders"]);
}
