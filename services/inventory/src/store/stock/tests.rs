//! Tests the storage of stock.

use sqlx::{PgConnection, PgPool};
use tokio::task::JoinSet;

use super::{find, insert, list, lock, lock_demanded, release, reserve, update};
use crate::domain::{Demand, Stock, allocate};
use crate::testing::{database, demand, impatient, sku, violation};

async fn counted(connection: &mut PgConnection, name: &str, on_hand: i64) -> Stock {
    let stock = Stock::unknown(sku(name)).counted(on_hand).unwrap();
    insert(&mut *connection, &stock).await.unwrap();
    stock
}

#[tokio::test]
async fn stock_is_read_as_it_was_counted() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    assert_eq!(find(&mut *connection, &sku("cup")).await.unwrap(), None);
    assert_eq!(lock(&mut *connection, &sku("cup")).await.unwrap(), None);
    let first = counted(&mut *connection, "cup", 5).await;
    assert_eq!(find(&mut *connection, &sku("cup")).await.unwrap().as_ref(), Some(&first));

    let second = first.restocked(2).unwrap();
    update(&mut *connection, &second).await.unwrap();
    assert_eq!(lock(&mut *connection, &sku("cup")).await.unwrap(), Some(Stock { on_hand: 7, version: 2, ..first }));
    let stale = update(&mut *connection, &second).await;
    assert!(matches!(stale, Err(sqlx::Error::RowNotFound)), "{stale:?}");
    assert_eq!(violation(insert(&mut *connection, &second).await).1.as_deref(), Some("stock_pkey"));
}

#[tokio::test]
async fn lists_page_in_byte_order_through_everything_once() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    for name in ["b", "a", "B", "a.1", "0"] {
        counted(&mut *connection, name, 1).await;
    }
    let mut seen = Vec::new();
    let mut after = String::new();
    loop {
        let page = list(&mut *connection, &after, 2).await.unwrap();
        seen.extend(page.iter().map(|stock| stock.sku.to_string()));
        match page.last() {
            Some(last) => after = last.sku.to_string(),
            None => break,
        }
    }
    assert_eq!(seen, ["0", "B", "a", "a.1", "b"]);
}

#[tokio::test]
async fn reserved_stock_is_released_line_by_line() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    counted(&mut *connection, "cup", 5).await;
    counted(&mut *connection, "pot", 5).await;
    let demand = demand(&[("cup", 2), ("pot", 5)]);
    reserve(&mut *connection, &demand).await.unwrap();
    let reserved = |stock: &[Stock]| stock.iter().map(|stock| (stock.reserved, stock.version)).collect::<Vec<_>>();
    assert_eq!(reserved(&lock_demanded(&mut *connection, &demand).await.unwrap()), [(2, 2), (5, 2)]);
    release(&mut *connection, &demand).await.unwrap();
    assert_eq!(reserved(&lock_demanded(&mut *connection, &demand).await.unwrap()), [(0, 3), (0, 3)]);
}

#[tokio::test]
async fn the_table_itself_refuses_an_oversell() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    counted(&mut *connection, "cup", 5).await;
    let refused = || ("23514".to_owned(), Some("stock_reserved_check".to_owned()));
    assert_eq!(violation(reserve(&mut *connection, &demand(&[("cup", 6)])).await), refused());
    assert_eq!(violation(release(&mut *connection, &demand(&[("cup", 1)])).await), refused());
    reserve(&mut *connection, &demand(&[("cup", 5)])).await.unwrap();
    let fewer = sqlx::query("update stock set on_hand = 4").execute(&mut *connection).await;
    assert_eq!(violation(fewer), refused());
    let missing = reserve(&mut *connection, &demand(&[("fan", 1)])).await;
    assert!(matches!(missing, Err(sqlx::Error::RowNotFound)), "{missing:?}");
}

#[tokio::test]
async fn locked_stock_makes_others_wait() {
    let database = database().await;
    counted(&mut database.pool().acquire().await.unwrap(), "cup", 5).await;
    let cup = sku("cup");
    let one = demand(&[("cup", 1)]);
    let mut first = impatient(&database).await;
    assert!(lock(&mut *first, &cup).await.unwrap().is_some());
    assert_eq!(violation(lock_demanded(&mut *impatient(&database).await, &one).await).0, "55P03");
    // A drop only queues the rollback, which may then come after the next transaction's lock timeout.
    first.rollback().await.unwrap();
    let mut first = impatient(&database).await;
    assert_eq!(lock_demanded(&mut *first, &one).await.unwrap().len(), 1);
    assert_eq!(violation(lock(&mut *impatient(&database).await, &cup).await).0, "55P03");
}

/// One order in a transaction of its own: all lines or none.
async fn ordered(pool: PgPool, demand: Demand) -> sqlx::Result<bool> {
    let mut transaction = pool.begin().await?;
    let stock = lock_demanded(&mut *transaction, &demand).await?;
    let served = allocate(&demand, &stock).is_ok();
    if served {
        reserve(&mut *transaction, &demand).await?;
    }
    transaction.commit().await?;
    Ok(served)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_unit_is_reserved_once() {
    let database = database().await;
    counted(&mut database.pool().acquire().await.unwrap(), "cup", 7).await;
    let mut orders = JoinSet::new();
    for _ in 0..10 {
        orders.spawn(ordered(database.pool().clone(), demand(&[("cup", 1)])));
    }
    let served = orders.join_all().await.into_iter().filter(|served| *served.as_ref().unwrap()).count();
    assert_eq!(served, 7);
    let stock = find(&mut *database.pool().acquire().await.unwrap(), &sku("cup")).await.unwrap().unwrap();
    assert_eq!((stock.reserved, stock.available()), (7, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_with_the_same_skus_never_deadlock() {
    let database = database().await;
    let connection = &mut *database.pool().acquire().await.unwrap();
    // Rows are inserted out of SKU order, so that only the statement's `order by` can order the locks.
    for name in ["d", "b", "c", "a"] {
        counted(&mut *connection, name, 1_000).await;
    }
    let mut orders = JoinSet::new();
    let demands =
        [demand(&[("a", 1), ("d", 1)]), demand(&[("b", 1), ("c", 1), ("d", 1)]), demand(&[("a", 1), ("b", 1)])];
    for n in 0..60 {
        orders.spawn(ordered(database.pool().clone(), demands[n % 3].clone()));
    }
    for outcome in orders.join_all().await {
        assert!(outcome.unwrap());
    }
}
