//! Tests `subscribers`, `dead redrive --rehearse` and `doctor` against a running service that has only its own NATS permissions.

use events::PaymentDeclined;
use sagamesh::config::Config;
use sagamesh::testing::{Running, migrate};
use sagamesh::{Failure, Handled, Tx, publishes, subscriber};

use super::dead_letters::{decline, place};
use super::*;

/// It reads the transaction's id, so it cannot share one.
#[subscriber("list-declines", publishes![], reset = clear)]
async fn list_declines(tx: &mut Tx, _: PaymentDeclined) -> Result<Handled, Failure> {
    sqlx::query("insert into decline select 1 where txid_current() > 0").execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

async fn clear(tx: &mut Tx) -> Result<(), Failure> {
    sqlx::query("truncate decline").execute(&mut *tx).await?;
    Ok(())
}

/// Runs a command until its output contains `expected`, and returns its exit code.
async fn until_printed(caller: &Caller, line: &str, expected: &str) -> i32 {
    rig::until_printed(|| caller.command(&Vec::from_iter(line.split(' '))), expected).await.0
}

#[tokio::test]
async fn a_subscriber_is_paused_rehearsed_resumed_and_rebuilt() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let service = || orders::service(orders::Settings::default()).subscribe(ListDeclines);
    let database = sagamesh_testkit::database("orders", |url: String| async move { migrate(&service(), &url).await })
        .await
        .unwrap();
    sqlx::raw_sql("create table decline as select 100 as n").execute(database.pool()).await.unwrap();
    let omitted = "insert into mesh.cron (name, next_at, updated_at, omission, omitted_at)
                   values ('close-day', now(), now(), 'runs were left out', now())";
    sqlx::raw_sql(omitted).execute(database.pool()).await.unwrap();
    let mut config = Config::new(database.url().parse().unwrap(), nats.url());
    config.process.listen = ([127, 0, 0, 1], 0).into();
    config.process.nats_creds = Some(nats.creds_file("orders").unwrap().into());
    // One delivery that hangs then has all that its subscriber may get.
    config.process.concurrency = 2;
    let running = Running::start(service(), config).await.unwrap();

    let pause = "subscribers pause orders cancel-declined-order --who kim --because an\naudit";
    assert_eq!(until_printed(&caller, pause, r"is paused by kim: an\naudit").await, 0);
    let order = place(&running).await;
    until_printed(&caller, "flows list", &order.to_string()).await;
    decline(&nats, order, None).await;
    for (line, expected, code) in [
        ("subscribers list orders", "1       paused by kim", 0),
        ("doctor", "warning  subscribers of orders: its consumer does not declare list-declines,", 1),
        ("doctor", "warning  orders/close-day: runs were left out", 1),
        ("subscribers list orders", "orders/close-day: runs were left out", 0),
        ("dead redrive --service orders --rehearse", "would publish orders.order_cancelled.v1: {", 0),
        ("dead redrive --service orders --rehearse", "a write or a call outside those is not undone", 0),
        ("subscribers resume orders cancel-declined-order", "is running", 0),
        ("subscribers resume orders nobody", "there is no subscriber \"nobody\"", 1),
        ("subscribers rebuild orders cancel-declined-order", "it publishes orders.order_cancelled", 1),
        ("subscribers rebuild orders list-declines --dry-run", "1 messages of payments.payment_declined", 0),
        ("subscribers rebuild orders list-declines", "pass --yes", 2),
        ("subscribers rebuild orders list-declines --yes", "rebuild 1 has finished", 0),
    ] {
        assert_eq!(until_printed(&caller, line, expected).await, code, "{line}");
    }
    let rows: Vec<i32> = sqlx::query_scalar("select n from decline").fetch_all(database.pool()).await.unwrap();
    assert_eq!(rows, [1]);

    let erase = "--yes --force --skip mesh-observer --skip payments --skip inventory --skip notifications";
    for (line, expected, code) in [
        (format!("erase --flow {order} {erase}").as_str(), "is done", 0),
        ("subscribers rebuild orders list-declines --dry-run", "1 more were erased", 0),
        ("subscribers rebuild orders list-declines --yes --partial", "pass --force", 1),
        ("subscribers rebuild orders list-declines --yes --force", "rebuild 2 has finished", 0),
    ] {
        assert_eq!(until_printed(&caller, line, expected).await, code, "{line}");
    }

    let mut blocker = database.pool().begin().await.unwrap();
    sqlx::raw_sql("lock table decline").execute(&mut *blocker).await.unwrap();
    decline(&nats, place(&running).await, None).await;
    assert_eq!(until_printed(&caller, "doctor", ": 1 for list-declines").await, 1);
    blocker.rollback().await.unwrap();

    // A rebuild tries to share a transaction once several events reach it together.
    let found_out = wait::until("a subscriber that runs alone", PATIENCE, || async {
        for _ in 0..4 {
            decline(&nats, place(&running).await, None).await;
        }
        caller.run(&["subscribers", "rebuild", "orders", "list-declines", "--yes", "--force"]).await;
        let (_, listed) = caller.run(&["subscribers", "list", "orders"]).await;
        let subscribers = listed["services"][0]["subscribers"].as_array().cloned().unwrap_or_default();
        subscribers.iter().any(|it| it["runs_alone"].is_string()).then_some(()).ok_or(listed.to_string())
    });
    found_out.await.unwrap();
    the_list_says_why_a_subscriber_runs_alone(&caller).await;
    running.stop().await.unwrap();
}

async fn the_list_says_why_a_subscriber_runs_alone(caller: &Caller) {
    assert_eq!(until_printed(caller, "subscribers list orders", "orders/list-declines runs alone: ").await, 0);
    let (_, listed) = caller.run(&["subscribers", "list", "orders"]).await;
    let subscribers = listed["services"][0]["subscribers"].as_array().unwrap();
    let alone = Vec::from_iter(subscribers.iter().filter(|it| !it["runs_alone"].is_null()));
    let [alone] = alone[..] else { unreachable!("{listed:#}") };
    assert_eq!(alone["name"], "list-declines");
    assert!(alone["runs_alone"].as_str().unwrap().contains("identity of its transaction"), "{listed:#}");
}
