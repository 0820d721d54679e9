//! Two replicas of every service share its keys, and one of each is killed under load.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::shop::{Service, Shop, Workload};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use testkit::wait;
use uuid::Uuid;

use crate::{run, shop};

/// How long the leases of a killed relay may still last, by the database's clock. The runtime's tests time the whole takeover:
/// here, eight loaded processes can delay it by more than the second that is left of the ten.
const LEASE_MILLIS: i64 = 9_000;
/// How long relays may take to rebalance after one has started or died.
const SHARE_LIMIT: Duration = Duration::from_secs(30);
/// A killed process's in-flight messages are redelivered after this time.
pub(crate) const ACK_WAIT: Duration = Duration::from_secs(10);
/// The number of bucket groups per service, and the total number of buckets.
const GROUPS: usize = 16;
const BUCKETS: usize = 64;

#[test]
fn a_killed_replicas_keys_are_taken_over_in_order() -> Result<()> {
    run(async {
        let shop = shop("replicas").replicas(2).ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        try_join_all(Service::ALL.map(|service| shared(&shop, service))).await?;
        let faults = async { try_join_all(Service::ALL.map(|service| taken_over(&shop, service))).await.map(drop) };
        shop.under_load(&workload, faults).await?;
        // With this many keys, each service has one in every group.
        shop.end(&workload.place_many(&shop, 160, 8).await?).await?;
        let stream = shop.evidence().await?.stream;
        for service in Service::ALL {
            let published = stream.iter().filter(|event| event.service() == service.name());
            let bucket = |subject: &str| subject.rsplit('.').next()?.parse::<usize>().ok();
            let groups: BTreeSet<usize> =
                published.filter_map(|event| bucket(&event.subject)).map(|bucket| bucket * GROUPS / BUCKETS).collect();
            ensure!(groups.len() == GROUPS, "{service} published from the groups {groups:?} only");
        }
        // The check `sequence` verifies that each key's versions are 1, 2, 3 in stream order.
        shop.finish().await
    })
}

/// The lease holders of a service: owner, label, and number of groups.
pub(crate) async fn holders(shop: &Shop, service: Service) -> Result<Vec<(Uuid, String, usize)>> {
    let rows = shop.servers().leases(service).await?;
    Ok(rows.into_iter().map(|(owner, label, groups)| (owner, label, usize::try_from(groups).unwrap_or(0))).collect())
}

/// Waits until both replicas of a service hold half of the groups each.
pub(crate) async fn shared(shop: &Shop, service: Service) -> Result<()> {
    wait::until(&format!("the replicas of {service} to share"), SHARE_LIMIT, || async {
        let holders = holders(shop, service).await.map_err(|error| format!("{error:#}"))?;
        let halves = holders.len() == 2 && holders.iter().all(|(_, _, groups)| *groups == GROUPS / 2);
        if halves { Ok(()) } else { Err(format!("{holders:?}")) }
    })
    .await?;
    Ok(())
}

/// Kills the first replica. Checks that its leases end in time, and that its groups are taken over and finally rebalanced.
pub(crate) async fn taken_over(shop: &Shop, service: Service) -> Result<()> {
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
    ensure!(left <= LEASE_MILLIS, "a lease of {service} lasts another {left} ms");
    wait::until(&format!("the {groups} groups of the killed {service} to be taken over"), SHARE_LIMIT, || async {
        let holders = holders(shop, service).await.map_err(|error| format!("{error:#}"))?;
        let held: usize = holders.iter().filter(|(owner, _, _)| *owner != dead).map(|(_, _, groups)| groups).sum();
        if held == GROUPS { Ok(()) } else { Err(format!("{holders:?}")) }
    })
    .await?;
    shared(shop, service).await
}
