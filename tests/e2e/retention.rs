//! The janitor is killed or paused while it deletes expired rows. The remaining ones are deleted later, and recent rows stay.

use acceptance::shop::{Method, Reply, Request, Service, Shop, Workload, order_request};
use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::rollouts::replace;
use crate::sweep::{DELETE, HIT_LIMIT, wait_for_death};
use crate::{run, shop};

/// The number of expired replies in a service: more than one statement deletes.
const OLD: i64 = 2_500;
/// Their age: beyond the retention set here but within the default, so that they stay if the setting is ignored.
const OLD_DAYS: u32 = 2;
const COUNT_OLD: &str = "select count(*) from mesh.idempotency where created_at < now() - interval '1 day'";
const COUNT_YOUNG: &str = "select count(*) from mesh.idempotency where created_at >= now() - interval '1 day'";
/// The fail-point hit to act on. The first statement deletes published events, none of which has expired; the second deletes
/// replies.
const HIT: u32 = 2;

#[test]
fn a_killed_or_paused_cleanup_finishes_later_and_keeps_recent_rows() -> Result<()> {
    run(async {
        let shop = shop("retention").env("MESH_IDEMPOTENCY_RETENTION_DAYS", "1").expiring_leases().start().await?;
        let workload = Workload::prepare(&shop).await?;
        let requests = young(&shop).await?;
        let first = answers(&shop, &requests).await?;
        killed(&shop, Service::Payments).await.context("a killed janitor")?;
        paused(&shop, &workload, Service::Orders).await.context("a janitor that lost its lease while paused")?;
        let again = answers(&shop, &requests).await?;
        for (first, again) in first.iter().zip(&again) {
            ensure!((first.status, &first.body) == (again.status, &again.body), "{} is now {}", first.text, again.text);
        }
        shop.finish().await
    })
}

/// One request per service whose stored reply must survive the cleanup.
async fn young(shop: &Shop) -> Result<[Request; 3]> {
    let customer = shop.customer("EUR", 10_000).await?;
    let mug = shop.stocked(5).await?;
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

/// Gives a service more expired rows than one statement deletes, and restarts it with one fault for each of its next processes.
async fn armed(shop: &Shop, service: Service, faults: &[String]) -> Result<()> {
    let replica = shop.replica(service);
    replica.down().await?;
    shop.servers().add_old_replies(service, OLD, OLD_DAYS).await?;
    replica.arm(faults.iter().map(|fault| ("MESH_FAILPOINT", fault.clone())));
    replica.up();
    Ok(())
}

async fn killed(shop: &Shop, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    let young = shop.servers().count(service, COUNT_YOUNG).await?;
    // The successor pauses before it deletes replies, so that those left by the kill can be counted.
    armed(shop, service, &[format!("{DELETE}={HIT}:kill"), format!("{DELETE}=1:stop")]).await?;
    wait_for_death(replica, DELETE).await?;
    replica.stopped().await?;
    partly_removed(shop, service).await?;
    replica.thaw().await?;
    removed(shop, service, young).await
}

async fn paused(shop: &Shop, workload: &Workload, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    let servers = shop.servers();
    armed(shop, service, &[format!("{DELETE}={HIT}:stop")]).await?;
    replica.stopped().await?;
    let left = partly_removed(shop, service).await?;
    // Take the task's lease away from the paused process.
    servers.execute(service, "delete from mesh.task_lease where task = 'janitor'".to_owned()).await?;
    replica.thaw().await?;
    // The process continues with all its other work.
    shop.end(&workload.place_each(shop).await?).await?;
    let now = servers.count(service, COUNT_OLD).await?;
    ensure!(now == left, "{left} old replies were left to another replica, {now} are there");

    let young = servers.count(service, COUNT_YOUNG).await?;
    servers.execute(service, "insert into mesh.task_lease (task, epoch) values ('janitor', 100)".to_owned()).await?;
    // The janitor runs when a process starts.
    replace(replica).await?;
    removed(shop, service, young).await
}

/// Checks that some of the old replies are gone, but not all. Returns how many are left.
async fn partly_removed(shop: &Shop, service: Service) -> Result<i64> {
    let left = shop.servers().count(service, COUNT_OLD).await?;
    ensure!(0 < left && left < OLD, "{service} has {left} of {OLD} old replies between two deletions");
    Ok(left)
}

async fn removed(shop: &Shop, service: Service, young: i64) -> Result<()> {
    shop.servers().until_none(service, "old replies", COUNT_OLD, HIT_LIMIT).await?;
    shop.replica(service).ready().await?;
    let left = shop.servers().count(service, COUNT_YOUNG).await?;
    ensure!(left == young, "{service} had {young} young replies and has {left}");
    Ok(())
}
