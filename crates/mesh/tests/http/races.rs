//! Requests survive transaction conflicts, lost database connections and client disconnects.

use std::sync::atomic::Ordering;

use reqwest::StatusCode;
use sagamesh_testkit::{Direction, Proxy, wait};
use serde_json::json;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::shop::{KEY, PATIENCE, Shop, database, problem};

/// Waits until exactly `expected` of the test's transactions are open and idle.
async fn until_open(pool: &PgPool, expected: i64) {
    wait::until(&format!("{expected} open transactions"), PATIENCE, || async {
        let open: i64 = sqlx::query_scalar(
            "select count(*) from pg_stat_activity
             where datname = current_database() and state like 'idle in transaction%'",
        )
        .fetch_one(pool)
        .await
        .unwrap();
        if open == expected { Ok(()) } else { Err(open) }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_client_disconnect_does_not_cancel_the_request() {
    let shop = Shop::open().await;
    let mut connection = TcpStream::connect(shop.address()).await.unwrap();
    let request = format!(
        "POST /slow/a HTTP/1.1\r\nhost: shop\r\nidempotency-key: {KEY}\r\ncontent-type: application/json\r\n\
         content-length: 12\r\n\r\n{{\"amount\":1}}"
    );
    connection.write_all(request.as_bytes()).await.unwrap();
    shop.gate.entered.notified().await;
    connection.shutdown().await.unwrap();
    let mut answer = Vec::new();
    connection.read_to_end(&mut answer).await.unwrap();
    assert_eq!(answer, b"", "the server has dropped the connection and the handler with it");
    let status = shop.add("/slow/a", KEY).send().await.unwrap().status();
    assert_eq!(status, StatusCode::CONFLICT, "the transaction of the first request still holds the key");
    shop.gate.open.add_permits(1);
    shop.wait_for_value("a", 1).await;
    assert_eq!(shop.add("/slow/a", KEY).send().await.unwrap().headers()["idempotency-replayed"], "true");
}

/// If the future were dropped while it waits for the reply to BEGIN, its connection would return to the pool with an open
/// transaction, and the next request would run inside it.
#[tokio::test]
async fn a_disconnect_during_begin_leaves_no_open_transaction() {
    let database = database().await;
    let beside = database.pool().clone();
    let (_, place) = database.url().split_once('@').unwrap();
    let proxy = Proxy::start(place.split('/').next().unwrap().parse().unwrap()).await.unwrap();
    // A single connection, shared by all requests and not pinged before BEGIN.
    let options = PgPoolOptions::new().max_connections(1).test_before_acquire(false);
    let pool = options.connect(&proxy.through(database.url())).await.unwrap();
    let shop = Shop::reaching(database, pool).await;

    proxy.blackhole(Direction::ToClient);
    let mut client = TcpStream::connect(shop.address()).await.unwrap();
    let request = format!(
        "POST /tallies/a HTTP/1.1\r\nhost: shop\r\nidempotency-key: {KEY}\r\ncontent-type: application/json\r\n\
         content-length: 12\r\n\r\n{{\"amount\":1}}"
    );
    client.write_all(request.as_bytes()).await.unwrap();
    until_open(&beside, 1).await;
    client.shutdown().await.unwrap();
    let mut answer = Vec::new();
    client.read_to_end(&mut answer).await.unwrap();
    assert_eq!(answer, b"", "the server has dropped the connection and the handler with it");

    proxy.heal().await.unwrap();
    shop.wait_for_value("a", 1).await;
    until_open(&beside, 0).await;
    assert_eq!(shop.add("/tallies/a", KEY).send().await.unwrap().headers()["idempotency-replayed"], "true");
    assert_eq!(shop.add("/tallies/a", "k-2").send().await.unwrap().status(), StatusCode::CREATED);
    until_open(&beside, 0).await;
    assert_eq!(proxy.accepted(), 1, "all requests used one connection");
}

#[tokio::test]
async fn a_conflicting_transaction_is_retried_from_the_start() {
    let shop = Shop::open().await;
    for code in ["40001", "40P01", "23505"] {
        shop.runs.store(0, Ordering::Relaxed);
        let twice = shop.post(&format!("/stumble/{code}")).json(&json!({ "amount": 2 }));
        assert_eq!(twice.send().await.unwrap().status(), StatusCode::CREATED, "{code}");
        assert_eq!(shop.runs.load(Ordering::Relaxed), 3, "{code}");
    }
    assert_eq!((shop.value("stumbled").await, shop.published().await), (3, 3), "one effect per request");
}

#[tokio::test]
async fn a_persistent_conflict_is_returned_to_the_client() {
    let shop = Shop::open().await;
    let response = shop.post("/stumble/40001").json(&json!({ "amount": 99 })).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(response.headers()["retry-after"], "1");
    assert_eq!(shop.runs.load(Ordering::Relaxed), 12);
    let (status, _) = problem(shop.post("/stumble/23505").json(&json!({ "amount": 99 }))).await;
    assert_eq!(status, StatusCode::CONFLICT, "a persistent unique violation is not a race");
    assert_eq!(shop.value("stumbled").await, 0);
}

/// Opens a shop whose session ends during its first commit, and during each of the tally `cursed`.
async fn shop_that_loses_commits() -> Shop {
    let strike = "
        create sequence doom;
        create function strike() returns trigger language plpgsql as $$
        begin
            if new.name = 'cursed' or nextval('doom') = 1 then perform pg_terminate_backend(pg_backend_pid()); end if;
            return null;
        end $$;
        create constraint trigger strike after insert or update on tally deferrable initially deferred
            for each row execute function strike()";
    let shop = Shop::open().await;
    sqlx::raw_sql(strike).execute(shop.bed.pool()).await.unwrap();
    shop
}

#[tokio::test]
async fn an_ambiguous_commit_is_resolved_by_the_idempotency_key() {
    let shop = shop_that_loses_commits().await;
    // A terminated session reports its error before it frees the key, so the rerun may rightly answer 409. Without a rerun, the
    // answer would be 503.
    let status = wait::until("the key to be free", PATIENCE, || async {
        let status = shop.add("/tallies/doomed", KEY).send().await.unwrap().status();
        if status == StatusCode::CONFLICT { Err(status) } else { Ok(status) }
    });
    assert_eq!(status.await.unwrap(), StatusCode::CREATED);
    assert_eq!((shop.value("doomed").await, shop.published().await), (1, 1));
}

#[tokio::test]
async fn an_ambiguous_commit_without_a_key_is_reported_as_unknown() {
    let shop = shop_that_loses_commits().await;
    let (status, problem) = problem(shop.post("/tallies/doomed").json(&json!({ "amount": 1 }))).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(problem["detail"].as_str().unwrap().contains("may have been done"), "{problem}");
    assert_eq!(problem["type"], "urn:mesh:problem:outcome-unknown");
}

#[tokio::test]
async fn a_commit_that_stays_ambiguous_is_reported_as_unknown_in_spite_of_a_key() {
    let shop = shop_that_loses_commits().await;
    // A terminated session may still hold the key, which gives 409.
    let answer = wait::until("an answer of the last run", PATIENCE, || async {
        let (status, problem) = problem(shop.add("/tallies/cursed", KEY)).await;
        if status == StatusCode::CONFLICT { Err(status) } else { Ok(problem) }
    });
    assert_eq!(answer.await.unwrap()["type"], "urn:mesh:problem:outcome-unknown");
}

#[tokio::test]
async fn a_database_outage_returns_503_with_retry_after() {
    let shop = Shop::open().await;
    shop.bed.pool().close().await;
    for request in [shop.add("/tallies/a", KEY), shop.get("/tallies/a")] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()["retry-after"], "1");
    }
}

#[tokio::test]
async fn a_panic_rolls_back_only_its_own_request() {
    let shop = Shop::open().await;
    for _ in 0..20 {
        let (status, problem) = problem(shop.post("/refuse/panic").header("idempotency-key", KEY)).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(!problem.to_string().contains("as asked"), "{problem}");
    }
    assert_eq!((shop.value("refused").await, shop.published().await, shop.stored_replies().await), (0, 0, 0));
    until_open(shop.bed.pool(), 0).await;
}
