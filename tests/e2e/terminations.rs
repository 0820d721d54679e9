//! Graceful shutdowns and rolling restarts under load lose and repeat nothing.

use acceptance::shop::{Replica, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;

use crate::{run, shop};

/// How often each of the two processes of every service is replaced: twenty restarts of each service.
const ROUNDS: usize = 10;

/// Sends SIGTERM to a process, which must exit successfully within its drain time. Waits until its successor is ready.
pub(crate) async fn replace(replica: &Replica) -> Result<()> {
    let status = replica.term().await?;
    ensure!(status.success(), "{} ended with {status}: {}", replica.name(), replica.log_tail(20));
    replica.ready().await.with_context(|| format!("after {} was asked to finish", replica.name()))
}

#[test]
fn a_graceful_shutdown_under_load_loses_and_repeats_nothing() -> Result<()> {
    run(async {
        let shop = shop("terminations").start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.under_load(&workload, async { try_join_all(shop.all_replicas().map(replace)).await.map(drop) }).await?;
        shop.finish().await
    })
}

#[test]
fn twenty_rolling_restarts_of_two_replicas_lose_and_repeat_nothing() -> Result<()> {
    run(async {
        let shop = shop("rolling").replicas(2).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let rolling = async { try_join_all(Service::ALL.map(|service| roll(&shop, service))).await.map(drop) };
        shop.under_load(&workload, rolling).await?;
        for replica in shop.all_replicas() {
            let ended = replica.ended();
            ensure!(ended.len() == ROUNDS, "{} was replaced {} times", replica.name(), ended.len());
        }
        shop.finish().await
    })
}

/// Repeatedly restarts a service's replicas one at a time, so that one of them is always running.
async fn roll(shop: &Shop, service: Service) -> Result<()> {
    for _ in 0..ROUNDS {
        for replica in shop.replicas(service) {
            replace(replica).await?;
        }
    }
    Ok(())
}
