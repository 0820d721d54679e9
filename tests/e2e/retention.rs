//! What is past its retention is removed, and the process that removes it dies in the middle: the rest goes later, and what
//! is young stays.

use std::time::Duration;

use acceptance::shop::{Method, Reply, Request, Service, Shop, Workload, order_request};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use serde_json::json;

use crate::kills::{DELETE, wait_for_death};
use crate::{run, shop};

/// Replies past their retention: more than one statement removes, in each service.
const OLD: i64 = 2_500;
/// Their age: past the retention that is set here and within the default, so that they stay if the setting is ignored.
const OLD_DAYS: u32 = 2;
const COUNT_OLD: &str = "select count(*) from mesh.idempotency where created_at < now() - interval '1 day'";
const COUNT_YOUNG: &str = "select count(*) from mesh.idempotency where created_at >= now() - interval '1 day'";
const HELD: &str = "select count(*) from mesh.task_lease where task = 'janitor' and expires_at > clock_timestamp()";
/// The first statement removes published facts, of which none is old; the second removes replies.
const HIT: u32 = 2;
/// How long the lease of a killed process is in the way of the next, and how long that takes to begin.
const PATIENCE: Duration = Duration::from_secs(40);

#[test]
fn a_kill_in_the_middle_of_a_deletion_leaves_the_rest_for_later_and_everything_young() -> Result<()> {
    run(async {
        let shop = shop("retention").env("MESH_IDEMPOTENCY_RETENTION_DAYS", "1").start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.end(&workload.place_many(&shop, 20, 4).await?).await?;
        let requests = young(&shop).await?;
        let first = answers(&shop, &requests).await?;
        try_join_all(Service::ALL.map(|service| struck(&shop, service))).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        // The janitor removes at the start of a process, once nobody else has the task.
        try_join_all(Service::ALL.map(|service| removed(&shop, service))).await?;
        let again = answers(&shop, &requests).await?;
        for (first, again) in first.iter().zip(&again) {
            ensure!((first.status, &first.body) == (again.status, &again.body), "{} is now {}", first.text, again.text);
        }
        shop.finish().await
    })
}

/// A request of each service whose reply is to be remembered.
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

/// Gives a service more to remove than one statement takes, and begins again with this fault after the first.
async fn armed(shop: &Shop, service: Service, action: &str) -> Result<()> {
    let replica = shop.replica(service);
    replica.down().await?;
    shop.servers().add_old_replies(service, OLD, OLD_DAYS).await?;
    replica.arm([("MESH_FAILPOINT", format!("{DELETE}={HIT}:{action}"))]);
    replica.up();
    Ok(())
}

async fn struck(shop: &Shop, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    armed(shop, service, "kill").await?;
    wait_for_death(replica, DELETE).await?;
    let left = shop.servers().count(service, COUNT_OLD).await?;
    ensure!(0 < left && left < OLD, "{service} has {left} of {OLD} old replies after it was killed");
    replica.ready().await
}

#[test]
fn a_process_that_lost_the_task_while_it_stood_still_removes_nothing_more() -> Result<()> {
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
        // The task is not its own any more.
        shop.servers().execute(orders, "delete from mesh.task_lease where task = 'janitor'".to_owned()).await?;
        shop.replica(orders).thaw().await?;
        // It goes on with everything else.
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
    shop.servers().until_none(service, "leases of the janitor", HELD, PATIENCE).await?;
    let status = shop.replica(service).term().await?;
    ensure!(status.success(), "{service} ended with {status}");
    shop.servers().until_none(service, "old replies", COUNT_OLD, PATIENCE).await?;
    shop.replica(service).ready().await?;
    let left = shop.servers().count(service, COUNT_YOUNG).await?;
    ensure!(left == young, "{service} had {young} young replies and has {left}");
    Ok(())
}
