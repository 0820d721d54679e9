//! The unchanged services work when each has its own NATS account, and `doctor` tells the two layouts apart.

use acceptance::shop::{Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::erasure::meshctl;
use crate::{run, shop};

async fn accounts_check(shop: &Shop) -> Result<Value> {
    let ran = meshctl(shop, "doctor").await?;
    let mut checks = ran.json["checks"].as_array().into_iter().flatten();
    checks.find(|check| check["name"] == "accounts").cloned().with_context(|| format!("{ran:?}"))
}

#[test]
fn sagas_buckets_and_control_endpoints_work_across_accounts_in_a_cluster() -> Result<()> {
    run(async {
        let shop = shop("accounts").separate_accounts().spread().replicas(3).mailing(1).start().await?;
        let workload = Workload::prepare(&shop).await?;
        delivered_once(&shop, &workload).await.context("replicas on three servers get one delivery for each event")?;
        // The other replicas take over the keys, which needs most of a service's imports.
        let (placed, _) = tokio::try_join!(workload.place_many(&shop, 12, 12), shop.replica(Service::Payments).term())?;
        shop.end(&placed).await?;
        shop.ready().await?;
        ensure!(shop.dead_letters(Service::Payments, &serde_json::json!({})).await?.is_empty());
        ensure!(accounts_check(&shop).await?["state"] == "ok");
        let stream = shop.stream().await?;
        ensure!(stream.iter().all(|event| event.header("Nats-Request-Info").is_none()), "an import changed an event");
        shop.finish().await
    })
}

/// Through an account's import, the deliveries of a cluster reach a replica out of the order of their numbers.
async fn delivered_once(shop: &Shop, workload: &Workload) -> Result<()> {
    shop.buckets_shared().await?;
    workload.place_many(shop, 40, 8).await?;
    shop.quiet().await?;
    let durables = shop.deliveries(&shop.stream().await?).await?;
    for service in Service::ALL {
        let own = durables.iter().find(|durable| durable.service == service.name());
        ensure!(own.is_some_and(|own| own.events >= 40 && own.delivered == own.events), "{service}: {durables:?}");
    }
    Ok(())
}

#[test]
fn doctor_points_a_shared_account_to_the_upgrade() -> Result<()> {
    run(async {
        let shop = shop("doctor").start().await?;
        let check = accounts_check(&shop).await?;
        ensure!(check["state"] == "warning" && check["remedy"].to_string().contains("docs/security.md"), "{check}");
        shop.forget_logs();
        Ok(())
    })
}
