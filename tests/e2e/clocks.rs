//! The clocks of each service's two processes are four hours apart, and jump. This has no effect, because leases, deadlines and
//! due times use the database's clock.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::shop::{End, Replica, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use futures_util::StreamExt;
use futures_util::future::{try_join_all, try_join3};
use sagamesh_testkit::wait;
use serde_json::Value;
use uuid::Uuid;

use crate::{ACK_WAIT, run, shop};

/// The clock skew: more than any lease, and more than the one-hour deadline of an order.
const HOURS: i64 = 2;
const HOUR: i64 = 3_600;
/// The number of bucket groups per service.
const GROUPS: usize = 16;
const LIMIT: Duration = Duration::from_secs(90);

#[test]
fn clock_skew_and_jumps_lose_no_lease_and_cancel_no_order() -> Result<()> {
    run(async {
        let shop = shop("clocks").replicas(2).ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        put_clocks(&shop, [HOURS, -HOURS])?;
        try_join_all(Service::ALL.map(|service| wait_for_reported_skew(&shop, service))).await?;
        let faults = async {
            try_join_all(Service::ALL.map(|service| keeps_its_leases(&shop, service))).await?;
            // The killed process's leases expire in seconds, not in hours.
            try_join_all(Service::ALL.map(|service| taken_over(&shop, service))).await.map(drop)
        };
        shop.under_light_load(&workload, faults).await?;
        is_cancelled_in_time(&shop).await.context("an order past its deadline")?;
        shop.finish().await
    })
}

/// Skews the clocks of every service's first and second process by these numbers of hours.
fn put_clocks(shop: &Shop, hours: [i64; 2]) -> Result<()> {
    for service in Service::ALL {
        for (replica, hours) in shop.replicas(service).iter().zip(hours) {
            replica.put_clock(hours * HOUR)?;
        }
    }
    Ok(())
}

/// Waits until both processes of a service report their clock skew in a heartbeat.
async fn wait_for_reported_skew(shop: &Shop, service: Service) -> Result<()> {
    let mut heartbeats = shop.nats().admin().await?.subscribe(format!("mesh.ops.{service}")).await?;
    let mut reported = BTreeSet::new();
    while !reported.is_superset(&[-HOURS, HOURS].into()) {
        let heartbeat = heartbeats.next().await.context("no more heartbeats")?;
        let heartbeat: Value = serde_json::from_slice(&heartbeat.payload)?;
        let offset = heartbeat["clock_offset_ms"].as_i64();
        reported.extend(offset.map(|millis| (millis + HOUR * 500).div_euclid(HOUR * 1_000)));
    }
    Ok(())
}

/// Checks that both processes keep their half of the leases while their clocks are skewed and jump.
async fn keeps_its_leases(shop: &Shop, service: Service) -> Result<()> {
    shared(shop, service).await?;
    let before = holders(shop, service).await?;
    for hours in [[-HOURS, HOURS], [HOURS, -HOURS]] {
        for (replica, hours) in shop.replicas(service).iter().zip(hours) {
            replica.put_clock(hours * HOUR)?;
        }
        wait_for_renewal(shop, service).await?;
    }
    let after = holders(shop, service).await?;
    ensure!(before == after, "the leases of {service} went from {before:?} to {after:?}");
    Ok(())
}

/// Waits until every lease of a service has been renewed since this call.
async fn wait_for_renewal(shop: &Shop, service: Service) -> Result<()> {
    const LAST: &str = "select (extract(epoch from max(expires_at)) * 1000)::bigint from mesh.outbox_lease";
    const FIRST: &str = "select (extract(epoch from min(expires_at)) * 1000)::bigint from mesh.outbox_lease";
    let last = shop.servers().count(service, LAST).await?;
    wait::until(&format!("every lease of {service} to be renewed"), LIMIT, || async {
        let first = shop.servers().count(service, FIRST).await.map_err(|error| format!("{error:#}"))?;
        if first > last { Ok(()) } else { Err(format!("one runs out {} ms earlier than the last did", last - first)) }
    })
    .await?;
    Ok(())
}

/// Checks that a stalled order is cancelled at its deadline, although every process's clock is hours behind.
async fn is_cancelled_in_time(shop: &Shop) -> Result<()> {
    put_clocks(shop, [-HOURS, -HOURS])?;
    let customer = shop.customer("EUR", 10_000).await?;
    let mug = shop.stocked(1).await?;
    let [first, second] = shop.replicas(Service::Orders) else { anyhow::bail!("there are not two") };
    let deadline = || [("ORDERS_FLOW_DEADLINE_SECONDS", "2".to_owned())];
    let inventory = try_join_all(shop.replicas(Service::Inventory).iter().map(Replica::freeze));
    try_join3(first.restart_with(deadline()), second.restart_with(deadline()), inventory).await?;
    let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
    shop.wait_published(order, "orders.order_cancelled.v1").await?;
    try_join_all(shop.replicas(Service::Inventory).iter().map(Replica::thaw)).await?;
    shop.ends(order, End::Cancelled("deadline")).await
}

/// The lease holders of a service: owner, label, and number of groups.
async fn holders(shop: &Shop, service: Service) -> Result<Vec<(Uuid, String, usize)>> {
    let rows = shop.servers().leases(service).await?;
    Ok(rows.into_iter().map(|(owner, label, groups)| (owner, label, usize::try_from(groups).unwrap_or(0))).collect())
}

/// Waits until both replicas of a service hold half of the groups each.
async fn shared(shop: &Shop, service: Service) -> Result<()> {
    wait::until(&format!("the replicas of {service} to share"), LIMIT, || async {
        let holders = holders(shop, service).await.map_err(|error| format!("{error:#}"))?;
        let halves = holders.len() == 2 && holders.iter().all(|(_, _, groups)| *groups == GROUPS / 2);
        if halves { Ok(()) } else { Err(format!("{holders:?}")) }
    })
    .await?;
    Ok(())
}

/// Kills the first replica. Checks that its leases end within seconds, and that its groups are taken over and finally rebalanced.
async fn taken_over(shop: &Shop, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    let pid = format!(" pid {}", replica.process().await?.pid());
    let before = holders(shop, service).await?;
    let dead = before.iter().find(|(_, label, _)| label.ends_with(&pid)).map(|(owner, _, groups)| (*owner, *groups));
    let Some((dead, groups)) = dead.filter(|(_, groups)| *groups == GROUPS / 2) else {
        anyhow::bail!("{} does not hold half of the groups: {before:?}", replica.name());
    };
    replica.kill9().await?;
    let left = "select (extract(epoch from max(expires_at) - clock_timestamp()) * 1000)::bigint from mesh.outbox_lease";
    let left = shop.servers().count(service, left).await?;
    ensure!(left < 60_000, "a lease of {service} lasts another {left} ms");
    wait::until(&format!("the {groups} groups of the killed {service} to be taken over"), LIMIT, || async {
        let holders = holders(shop, service).await.map_err(|error| format!("{error:#}"))?;
        let held: usize = holders.iter().filter(|(owner, _, _)| *owner != dead).map(|(_, _, groups)| groups).sum();
        if held == GROUPS { Ok(()) } else { Err(format!("{holders:?}")) }
    })
    .await?;
    shared(shop, service).await
}
