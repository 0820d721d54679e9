//! Kills every service with SIGKILL at every fail-point, with all four flows in progress. The service restarts, and every order
//! has its expected outcome.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::Duration;

use acceptance::shop::{End, Placed, Replica, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use testkit::wait;

use crate::{run, shop};

/// Every fail-point of a service with a database, in four groups of similar duration.
const POINTS: [&[&str]; 4] = [
    &["api.before_commit", "api.after_commit_before_reply", "relay.after_claim", "relay.after_publish_before_ack"],
    &["relay.after_ack_before_mark", "relay.mid_batch", "relay.after_mark", DRAIN],
    &["consume.after_receive", "consume.after_inbox_insert", "consume.after_effect_before_outbox"],
    &["consume.before_commit", "consume.after_commit_before_ack", "consume.after_ack"],
];
/// Reached only during a graceful shutdown.
const DRAIN: &str = "shutdown.drain";
/// Reached when an operator redrives a dead letter. Tested in `redrive.rs`.
pub(crate) const REDRIVE: &str = "redrive.after_requeue";
/// Reached when the broker has lost events. Tested in `losses.rs`.
pub(crate) const REPUBLISH: &str = "reconcile.before_republish";
/// Reached when rows are past their retention. Tested in `retention.rs`.
pub(crate) const DELETE: &str = "janitor.mid_delete";
/// Reached when a service without a database stores a dead letter. Tested in `mails.rs`, along with the points that such a
/// service shares with the others.
pub(crate) const DEAD_LETTER: &str = "dead.after_insert_before_term";
/// The hits that kill: the first, and then the next process's third, which interrupts the recovery from the first kill.
const HITS: [u32; 2] = [1, 3];
/// How long it may take to reach a point. Earlier events may wait for a dead relay's lease and for unacknowledged deliveries,
/// in one service after the other.
pub(crate) const HIT_LIMIT: Duration = Duration::from_secs(90);
/// The minimum that services accept. A killed process's in-flight messages are redelivered after this time.
const ACK_WAIT: Duration = Duration::from_secs(10);

#[test]
fn a_kill_around_a_request_or_a_publish_loses_nothing_and_repeats_nothing() -> Result<()> {
    run(async { tokio::try_join!(sweep("kills-1", POINTS[0]), sweep("kills-2", POINTS[1])).map(drop) })
}

#[test]
fn a_kill_around_a_delivery_loses_nothing_and_repeats_nothing() -> Result<()> {
    run(async { tokio::try_join!(sweep("kills-3", POINTS[2]), sweep("kills-4", POINTS[3])).map(drop) })
}

async fn sweep(name: &str, points: &[&'static str]) -> Result<()> {
    let shop = shop(name).ack_wait(ACK_WAIT).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let mut struck = Vec::new();
    for point in points {
        struck.push((*point, kill_at(&shop, &workload, point).await.context(*point)?));
    }
    let in_flight = struck.iter().flat_map(|(_, placed)| placed).any(|placed| placed.end == End::Cancelled("customer"));
    ensure!(in_flight, "no cancellation came in time, so none was tested");
    // The last armed processes still die at their third hit; their successors are not armed.
    for (point, placed) in struck {
        shop.end(&placed).await.context(point)?;
    }
    shop.finish().await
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

#[test]
fn every_fail_point_of_the_runtime_is_in_the_sweep() -> Result<()> {
    let mut sources = vec![PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/mesh/src"))];
    let mut found = BTreeSet::new();
    while let Some(path) = sources.pop() {
        if path.is_dir() {
            sources.extend(std::fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
            continue;
        }
        let text = std::fs::read_to_string(&path)?;
        let hits = text.split("failpoints::hit(\"").skip(1);
        found.extend(hits.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
    }
    let swept: BTreeSet<String> =
        POINTS.concat().into_iter().chain([REDRIVE, REPUBLISH, DELETE, DEAD_LETTER]).map(str::to_owned).collect();
    ensure!(found == swept, "the runtime has {found:?}, the sweep covers {swept:?}");
    Ok(())
}

#[test]
fn a_kill_during_an_atomic_batch_stores_every_event_once() -> Result<()> {
    run(async {
        let shop = shop("kills-batch").ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let orders = shop.replica(Service::Orders);
        orders.restart_with([("MESH_FAILPOINT", "relay.mid_batch=15:kill".to_owned())]).await?;
        // Build a backlog that is too large to be published one row at a time.
        shop.nats().kill9().await;
        let placed = workload.place_many(&shop, 60, 8).await?;
        shop.nats().restart().await?;
        wait_for_death(orders, "relay.mid_batch").await?;
        shop.end(&placed).await?;
        shop.finish().await
    })
}
