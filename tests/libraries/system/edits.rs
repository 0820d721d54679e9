//! Runs the manual's table of edits under traffic: `sync` refuses each unsafe edit, and one build with all the safe ones goes
//! through a rollout, a rollback and a second rollout.

mod ledger;
mod site;

use std::cell::Cell;
use std::time::Duration;

use rig::{execute, until};
use site::{Code, Replica, Site};
use sqlx::PgPool;

const ORDER_EVERY: Duration = Duration::from_secs(1);

/// Publishes the three events of a new order.
const ORDER: &str = "
    with placed as (insert into orders default values returning id::text)
    select mesh.publish('ledger.' || event || '.v1', id, json_build_object('id', id, 'customer', 'ada'), emitter => 'feed')
    from placed, unnest(array['placed', 'paid', 'closed']) event";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_edit_in_rust_is_safe_or_refused() {
    run(Code::Rust, r#"`#[call("charge")]`"#, r#"`#[saga("order")]`"#).await;
}

#[tokio::test]
async fn every_edit_on_a_library_is_safe_or_refused() {
    run(Code::Python, r#"`@service.call("charge")`"#, r#"(Saga, name="order")`"#).await;
}

async fn run(code: Code, pinned_call: &str, pinned_saga: &str) {
    let site = Site::new(code).await;
    site.declare("old", "").await;
    for (build, expected) in [
        ("renamed", pinned_call),
        ("renamed-saga", pinned_saga),
        ("moved", "`ship` moves from ledger.placed to ledger.paid"),
        ("other-key", "`order-on-placed` selects its state by `customer` instead of the event's key"),
        ("split", "`mail` takes over ledger.mailed from `bill`"),
        ("new", "run `meshctl sync --replace ledger/count`"),
    ] {
        site.edit(build);
        let refusal = site.project.expect(1, "sync --no-build").await.err;
        assert!(refusal.contains(expected), "{build}: {refusal}");
    }

    let has_ended = Cell::new(false);
    let traffic = async {
        let mut pace = tokio::time::interval(ORDER_EVERY);
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !has_ended.get() {
            pace.tick().await;
            execute(&site.pool, ORDER).await;
        }
    };
    let deployments = async {
        let deployed = Box::pin(deploy(&site)).await;
        has_ended.set(true);
        deployed
    };
    let ((), (first, replicas)) = tokio::join!(traffic, deployments);

    let operator = tokio::spawn(release_overtaken(site.pool.clone()));
    // Both builds still run, so nothing is left waiting. In turn: renamed, split in two, removed, moved, and replaced.
    for work in ["charge", "bill", "mail", "audit", "ship", "count"] {
        until_done_once(&site, work, 1).await;
    }
    for work in ["ship-paid", "tally"] {
        until_done_once(&site, work, first).await;
    }
    let with_all_steps =
        "select key::int from mesh.saga_state where state::json ->> 'steps' ~ '^placed (paid closed|closed paid) $'";
    until(&site.pool, &format!("select count(*) from orders where id >= {first} and id not in ({with_all_steps})"), 0)
        .await;
    until(&site.pool, "select count(*) from mesh.dead_letter", 0).await;
    operator.abort();
    for replica in replicas {
        replica.stop().await;
    }
}

/// Each build lacks subscribers of the other, so later events overtake some of their deliveries. This lets those run, as an operator
/// would. A redrive would reach only one of the two builds.
async fn release_overtaken(pool: PgPool) {
    let release = "update mesh.dead_letter set state = 'parked', reason = 'retrying' where reason = 'overtaken'";
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    loop {
        pace.tick().await;
        execute(&pool, release).await;
    }
}

/// Returns the first order that the added handlers are owed, and a running replica of each build.
async fn deploy(site: &Site) -> (i32, [Replica; 2]) {
    let old = site.start("old").await;
    until_steps(site, 1, "placed closed ").await;
    let (first, new) = roll_out(site).await;
    old.stop().await;
    let order = next_order(site).await;
    until(&site.pool, &format!("select count(*) from done where work = 'charge' and id = {order}"), 1).await;

    site.declare("old", "--replace ledger/tally").await;
    let old = site.start("old").await;
    new.stop().await;
    // No key goes on waiting for the step that was rolled back.
    until_steps(site, next_order(site).await, "placed closed ").await;
    let (_, new) = roll_out(site).await;
    (first, [old, new])
}

/// Starts the new build only after the old one has received a whole order, which has to wait for the new step. Returns that order.
async fn roll_out(site: &Site) -> (i32, Replica) {
    site.declare("new", "--replace ledger/count").await;
    let order = next_order(site).await;
    let waiting = "select count(*) from mesh.dead_letter where subscriber = 'order-on-closed'";
    until(&site.pool, &format!("{waiting} and partition_key = '{order}'"), 1).await;
    let new = site.start("new").await;
    until_steps(site, order, "placed paid closed ").await;
    (order, new)
}

/// An order that has not begun yet.
async fn next_order(site: &Site) -> i32 {
    sqlx::query_scalar("select last_value::int + 1 from orders_id_seq").fetch_one(&site.pool).await.unwrap()
}

async fn until_steps(site: &Site, order: i32, expected: &str) {
    let steps = format!("select state::json ->> 'steps' from mesh.saga_state where key = '{order}'");
    until(&site.pool, &steps, expected).await;
}

/// Waits until this work is done exactly once for each order from `first` on.
async fn until_done_once(site: &Site, work: &str, first: i32) {
    let times = format!("select count(*) from done where work = '{work}' and done.id = orders.id");
    until(&site.pool, &format!("select array_agg(id) from orders where id >= {first} and ({times}) <> 1"), "").await;
}
