//! The janitor is killed while it deletes expired rows. The remaining ones are deleted later, and recent rows stay.

use std::time::Duration;

use acceptance::shop::{Method, Reply, Request, Service, Shop, Workload, order_request};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;

use crate::kills::{DELETE, wait_for_death};
use crate::{run, shop};

/// The number of expired replies in each service: more than one statement deletes.
const OLD: i64 = 2_500;
/// Their age: beyond the retention set here but within the default, so that they stay if the setting is ignored.
const OLD_DAYS: u32 = 2;
const COUNT_OLD: &str = "select count(*) from mesh.idempotency where created_at < now() - interval '1 day'";
const COUNT_YOUNG: &str = "select count(*) from mesh.idempotency where created_at >= now() - interval '1 day'";
const HELD: &str = "select count(*) from mesh.task_lease where task = 'janitor' and expires_at > clock_timestamp()";
/// The fail-point hit to act on. The first statement deletes published events, none of which has expired; the second deletes
/// replies.
const HIT: u32 = 2;
/// How long a killed process's lease may block its successor, plus the time that the successor takes to start.
const CLEANUP_LIMIT: Duration = Duration::from_secs(40);

#[test]
fn a_killed_cleanup_finishes_later_and_keeps_recent_rows() -> Result<()> {
    run(async {
        let shop = shop("retention").env("MESH_IDEMPOTENCY_RETENTION_DAYS", "1").start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.end(&workload.place_many(&shop, 20, 4).await?).await?;
        let requests = young(&shop).await?;
        let first = answers(&shop, &requests).await?;
        try_join_all(Service::ALL.map(|service| kill_during_cleanup(&shop, service))).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        // The janitor runs when a process starts, once no other process holds the task's lease.
        try_join_all(Service::ALL.map(|service| removed(&shop, service))).await?;
        let again = answers(&shop, &requests).await?;
        for (first, again) in first.iter().zip(&again) {
            ensure!((first.status, &first.body) == (again.status, &again.body), "{} is now {}", first.text, again.text);
        }
        shop.finish().await
    })
}

/// One request per service whose stored reply must survive the cleanup.
async fn young(shop: &Shop) -> Result<[Request; 3]> {
    let (customer, mug) = (shop.customer("EUR", 10_000).await?, shop.stocked(5).await?);
    let deposit = Request::new(Service::Payments, Method::POST, format!("/accounts/{customer}/deposits"));
    let restock = Request::new(Service::Inventory, Method::POST, format!("/stock/{mug}/restocks"));
    let requests = [
        order_request(customer, "EUR", &[(&mug, 1, 1_999)]).key(shop.next_key()),
        deposit.key(shop.next_key()).json(&json!({ "amount": 1 })),
        restock.key(shop.next_key()).json(&json!({ "quantity": 1 })),
    ];
    *shop.record().deposits.entry(customer).or_default() += 1;
    *shop.record().stocked.entry(mug).or_default() += 1;
    Ok(requests)
}

async fn answers(shop: &Shop, requests: &[Request; 3]) -> Result<[Reply; 3]> {
    let [order, deposit, restock] = requests;
    let replies = [shop.settle(order).await?, shop.settle(deposit).await?, shop.settle(restock).await?];
    shop.accepted(&replies[0])?;
    ensure!(replies.iter().all(Reply::is_success), "{replies:?}");
    Ok(replies)
}

/// Gives a service more expired rows than one statement deletes, and restarts it armed to fail after deleting the first of them.
async fn armed(shop: &Shop, service: Service, action: &str) -> Result<()> {
    let replica = shop.replica(service);
    replica.down().await?;
    shop.servers().add_old_replies(service, OLD, OLD_DAYS).await?;
    replica.arm([("MESH_FAILPOINT", format!("{DELETE}={HIT}:{action}"))]);
    replica.up();
    Ok(())
}

async fn kill_during_cleanup(shop: &Shop, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    armed(shop, service, "kill").await?;
    wait_for_death(replica, DELETE).await?;
    let left = shop.servers().count(service, COUNT_OLD).await?;
    ensure!(0 < left && left < OLD, "{service} has {left} of {OLD} old replies after it was killed");
    replica.ready().await
}

#[test]
fn a_janitor_that_lost_its_lease_while_paused_stops_deleting() -> Result<()> {
    run(async {
        let shop = shop("retention-paused").env("MESH_IDEMPOTENCY_RETENTION_DAYS", "1").start().await?;
        let workload = Workload::prepare(&shop).await?;
        let orders = Service::Orders;
        armed(&shop, orders, "stop").await?;
        shop.replica(orders).stopped().await?;
        let left = shop.servers().count(orders, COUNT_OLD).await?;
        ensure!(
            0 < left && left < OLD,
            "{left} of {OLD} old replies are left by a process that stopped between two deletions"
        );
        // Take the task's lease away from the paused process.
        shop.servers().execute(orders, "delete from mesh.task_lease where task = 'janitor'".to_owned()).await?;
        shop.replica(orders).thaw().await?;
        // The process continues with all its other work.
        shop.end(&workload.place_each(&shop).await?).await?;
        let now = shop.servers().count(orders, COUNT_OLD).await?;
        ensure!(now == left, "{left} old replies were left to another replica, {now} are there");
        let free = "insert into mesh.task_lease (task, epoch) values ('janitor', 100)";
        shop.servers().execute(orders, free.to_owned()).await?;
        removed(&shop, orders).await?;
        shop.finish().await
    })
}

async fn removed(shop: &Shop, service: Service) -> Result<()> {
    let young = shop.servers().count(service, COUNT_YOUNG).await?;
    shop.servers().until_none(service, "leases of the janitor", HELD, CLEANUP_LIMIT).await?;
    let status = shop.replica(service).term().await?;
    ensure!(status.success(), "{service} ended with {status}");
    shop.servers().until_none(service, "old replies", COUNT_OLD, CLEANUP_LIMIT).await?;
    shop.replica(service).ready().await?;
    let left = shop.servers().count(service, COUNT_YOUNG).await?;
    ensure!(left == young, "{service} had {young} young replies and has {left}");
    Ok(())
}
