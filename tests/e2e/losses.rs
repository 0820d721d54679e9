//! The broker restarts without events that it had acknowledged, and every service is killed just before it republishes them.
//! They still return under their original ids, with no second effect.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::checker::Stored;
use acceptance::shop::{Service, Shop, Workload};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use sagamesh_testkit::{StoreCopy, wait};
use serde_json::Value;
use uuid::Uuid;

use crate::sweep::{REPUBLISH, wait_for_death};
use crate::{ACK_WAIT, run, shop};

const LIMIT: Duration = Duration::from_secs(90);

/// The id, type, key and former stream sequence of each lost event.
type Lost = BTreeSet<(Uuid, String, String, u64)>;

#[test]
fn a_kill_before_lost_events_are_republished_loses_and_repeats_nothing() -> Result<()> {
    run(async {
        let shop = shop("losses").ack_wait(ACK_WAIT).expiring_leases().start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        let kept = shop.evidence().await?.stream.len();
        let copy = StoreCopy::take(shop.nats()).await?;
        shop.end(&workload.place_many(&shop, 8, 8).await?).await?;
        let before = shop.evidence().await?.stream;
        shop.expected().before_loss.clone_from(&before);
        let end = before.last().map_or(0, |last| last.sequence);
        let armed = || [("MESH_FAILPOINT", format!("{REPUBLISH}=1:kill"))];
        try_join_all(Service::ALL.map(|service| shop.replica(service).restart_with(armed()))).await?;
        wait_until_seen(&shop, end).await?;

        copy.put_back(shop.nats()).await?;
        shop.nats().restart().await?;
        try_join_all(Service::ALL.map(|service| wait_for_death(shop.replica(service), REPUBLISH))).await?;
        let after = wait_until_stored(&shop, &before).await?;
        ensure!(after.len() == before.len(), "{} events were stored as {}", before.len(), after.len());
        ensure_reported(&shop, &lost(&before[kept..]), end).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        shop.finish().await
    })
}

/// Waits until the stream holds these events again, and returns its contents.
async fn wait_until_stored(shop: &Shop, before: &[Stored]) -> Result<Vec<Stored>> {
    let back = wait::until("everything that was lost", LIMIT, || async {
        let now = shop.stream().await.map_err(|error| format!("{error:#}"))?;
        let there: BTreeSet<Option<Uuid>> = now.iter().map(Stored::id).collect();
        let missing = before.iter().filter(|event| !there.contains(&event.id())).count();
        if missing == 0 { Ok(now) } else { Err(format!("{missing} of {} events are missing", before.len())) }
    });
    Ok(back.await?)
}

/// Waits until every service has recorded the stream's last sequence. Only then can it detect that the stream has shrunk.
async fn wait_until_seen(shop: &Shop, end: u64) -> Result<()> {
    const SEEN: &str = "select coalesce(max(last_sequence), 0)::bigint from mesh.reconcile_state";
    for service in Service::ALL {
        wait::until(&format!("{service} to look at the stream"), LIMIT, || async {
            let seen = shop.servers().count(service, SEEN).await.map_err(|error| format!("{error:#}"))?;
            if u64::try_from(seen) == Ok(end) { Ok(()) } else { Err(format!("it has seen {seen} of {end}")) }
        })
        .await?;
    }
    Ok(())
}

fn lost(stored: &[Stored]) -> Lost {
    let place = |event: &Stored| {
        (event.id().unwrap_or_default(), event.kind().to_owned(), event.key().to_owned(), event.sequence)
    };
    stored.iter().map(place).collect()
}

/// Checks that operational events report each lost event with its former sequence, and the rollback of the stream.
async fn ensure_reported(shop: &Shop, lost: &Lost, end: u64) -> Result<()> {
    let reported = wait::until("a report of every lost event", LIMIT, || async {
        let reported = shop.ops_events("Republished").await.map_err(|error| format!("{error:#}"))?;
        if reported.len() >= lost.len() {
            Ok(reported)
        } else {
            Err(format!("{} of {} are reported", reported.len(), lost.len()))
        }
    })
    .await?;
    let text = |event: &Value, field: &str| event[field].as_str().unwrap_or_default().to_owned();
    let place = |event: &Value| {
        let id = text(event, "event_id").parse().unwrap_or_default();
        (id, text(event, "event_type"), text(event, "key"), event["lost_sequence"].as_u64().unwrap_or_default())
    };
    let reported: Vec<_> = reported.iter().map(place).collect();
    ensure!(
        reported.len() == lost.len() && reported.iter().cloned().collect::<Lost>() == *lost,
        "{reported:?}, lost are {lost:?}"
    );
    let rollbacks = shop.ops_events("StreamRollbackSeen").await?;
    let by: BTreeSet<String> = rollbacks.iter().map(|event| text(event, "service")).collect();
    ensure!(by == Service::ALL.map(|service| service.name().to_owned()).into(), "a rollback was seen by {by:?}");
    for event in &rollbacks {
        let [last_before, last] = ["last_sequence_before", "last_sequence"].map(|field| event[field].as_u64());
        ensure!(last_before == Some(end) && last < last_before && event["created_anew"] == false, "{event}");
    }
    Ok(())
}
