//! Kills every service at the fail-points that the quick tests leave out. The service restarts, and every order has its expected
//! outcome.

use acceptance::shop::{End, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};

use crate::sweep::{AROUND_A_DELIVERY, AROUND_A_REQUEST_OR_A_PUBLISH, sweep};
use crate::{ACK_WAIT, run, shop};

#[test]
fn a_kill_around_a_request_or_a_publish_loses_nothing_and_repeats_nothing() -> Result<()> {
    run(async {
        let (shop, workload) = swept("kills-publish", AROUND_A_REQUEST_OR_A_PUBLISH).await?;
        kill_during_an_atomic_batch(&shop, &workload).await.context("a kill during an atomic batch")?;
        shop.finish().await
    })
}

#[test]
fn a_kill_around_a_delivery_loses_nothing_and_repeats_nothing() -> Result<()> {
    run(async {
        let (shop, _) = swept("kills-delivery", AROUND_A_DELIVERY).await?;
        shop.finish().await
    })
}

async fn swept(name: &str, points: &[&'static str]) -> Result<(Shop, Workload)> {
    let shop = shop(name).ack_wait(ACK_WAIT).expiring_leases().start().await?;
    let workload = Workload::prepare(&shop).await?;
    let placed = sweep(&shop, &workload, points).await?;
    let in_flight = placed.iter().any(|placed| placed.end == End::Cancelled("customer"));
    ensure!(in_flight, "no cancellation came in time, so none was tested");
    Ok((shop, workload))
}

async fn kill_during_an_atomic_batch(shop: &Shop, workload: &Workload) -> Result<()> {
    shop.quiet().await?;
    let orders = shop.replica(Service::Orders);
    orders.restart_with([("MESH_FAILPOINT", "relay.mid_batch=15:kill".to_owned())]).await?;
    // The sweep has killed processes at this point too.
    let earlier = orders.ended().len();
    // Build a backlog that is too large to be published one row at a time.
    shop.nats().kill9().await;
    let placed = workload.place_many(shop, 60, 8).await?;
    shop.nats().restart().await?;
    shop.end(&placed).await?;
    let ended = &orders.ended()[earlier..];
    ensure!(ended.iter().any(|end| end.by_failpoint("relay.mid_batch")), "orders was not killed: {ended:?}");
    Ok(())
}
