//! The runtime's fail-points, and a sweep that kills every service with SIGKILL at some of them while all four flows are in
//! progress.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use acceptance::shop::{Placed, Replica, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use sagamesh_testkit::wait;

/// The points after which only a key or an id keeps work from being done twice. The quick tests sweep these.
pub(crate) const BEFORE_AN_ACKNOWLEDGEMENT: &[&str] =
    &["relay.after_publish_before_ack", "consume.after_commit_before_ack"];
pub(crate) const AROUND_A_REQUEST_OR_A_PUBLISH: &[&str] = &[
    "api.before_commit",
    "api.after_commit_before_reply",
    "relay.after_claim",
    "relay.after_ack_before_mark",
    "relay.mid_batch",
    "relay.after_mark",
    DRAIN,
];
pub(crate) const AROUND_A_DELIVERY: &[&str] = &[
    "consume.after_receive",
    "consume.after_inbox_insert",
    "consume.after_effect_before_outbox",
    "consume.before_commit",
    "consume.after_ack",
];
/// Reached only during a graceful shutdown.
const DRAIN: &str = "shutdown.drain";
/// Reached when an operator redrives a dead letter. Tested in `e2e/redrive.rs`.
pub(crate) const REDRIVE: &str = "redrive.after_requeue";
/// Reached when the broker has lost events. Tested in `e2e/losses.rs`.
pub(crate) const REPUBLISH: &str = "reconcile.before_republish";
/// Reached when rows are past their retention. Tested in `e2e/retention.rs`.
pub(crate) const DELETE: &str = "janitor.mid_delete";
/// Reached when a service without a database stores a dead letter. Tested in `e2e/mails.rs`, along with the points that such a
/// service shares with the others.
pub(crate) const DEAD_LETTER: &str = "dead.after_insert_before_term";
/// The hits that kill: the first, and then the next process's third, which interrupts the recovery from the first kill.
const HITS: [u32; 2] = [1, 3];
/// How long it may take to reach a point.
pub(crate) const HIT_LIMIT: Duration = Duration::from_secs(90);

/// Kills every service at each point in turn, and checks that every order has its expected outcome. Returns the orders.
pub(crate) async fn sweep(shop: &Shop, workload: &Workload, points: &[&'static str]) -> Result<Vec<Placed>> {
    let mut struck = Vec::new();
    for point in points {
        struck.push((*point, kill_at(shop, workload, point).await.context(*point)?));
    }
    // The last armed processes still die at their third hit; their successors are not armed.
    for (point, placed) in &struck {
        shop.end(placed).await.context(*point)?;
    }
    Ok(struck.into_iter().flat_map(|(_, placed)| placed).collect())
}

/// Restarts every service armed to die at `point`, places an order of each flow, and waits until every service has died. The
/// orders may still be in progress afterwards, so the next kill interrupts the recovery from this one.
async fn kill_at(shop: &Shop, workload: &Workload, point: &str) -> Result<Vec<Placed>> {
    let armed = HITS.map(|hit| ("MESH_FAILPOINT", format!("{point}={hit}:kill")));
    let [orders, payments, inventory] = Service::ALL.map(|service| shop.replica(service));
    tokio::try_join!(
        orders.restart_with(armed.clone()),
        payments.restart_with(armed.clone()),
        inventory.restart_with(armed),
    )?;
    // Also send a request to every service, so that each reaches the `api` points.
    let (placed, _, _) = tokio::try_join!(workload.place_each(shop), workload.pay_in(shop), workload.restock(shop))?;
    for service in Service::ALL {
        let replica = shop.replica(service);
        if point == DRAIN {
            let status = replica.term().await?;
            ensure!(status.signal() == Some(9), "{service} did not die while it drained: {status}");
        } else {
            wait_for_death(replica, point).await?;
        }
    }
    Ok(placed)
}

/// Waits until a process has died at `point`. That may happen before it is ready, on work that its predecessors left. Fails if
/// the point is never hit.
pub(crate) async fn wait_for_death(replica: &Replica, point: &str) -> Result<()> {
    let poll = || async {
        let ended = replica.ended();
        if ended.iter().any(|end| end.by_failpoint(point)) { Ok(()) } else { Err(format!("{ended:?}")) }
    };
    Ok(wait::until(&format!("{} to be killed at {point}", replica.name()), HIT_LIMIT, poll).await?)
}
