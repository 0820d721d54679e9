//! The unchanged services work when each has its own NATS account, and `doctor` tells the two layouts apart.

use acceptance::shop::{Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::erasure::meshctl;
use crate::{in_shared_shop, run, shop};

async fn accounts_check(shop: &Shop) -> Result<Value> {
    let ran = meshctl(shop, "doctor").await?;
    let mut checks = ran.json["checks"].as_array().into_iter().flatten();
    checks.find(|check| check["name"] == "accounts").cloned().with_context(|| format!("{ran:?}"))
}

#[test]
fn sagas_buckets_and_control_endpoints_work_across_accounts_in_a_cluster() -> Result<()> {
    run(async {
        let shop = shop("accounts").separate_accounts().clustered().replicas(2).mailing(1).start().await?;
        let workload = Workload::prepare(&shop).await?;
        // The other replica takes over the keys, which needs most of a service's imports.
        let (placed, _) = tokio::try_join!(workload.place_many(&shop, 32, 32), shop.replica(Service::Payments).term())?;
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
#[test]
fn replicas_on_three_servers_get_one_delivery_for_each_event() -> Result<()> {
    run(async {
        let shop = shop("spread").separate_accounts().spread().replicas(3).start().await?;
        shop.buckets_shared().await?;
        Workload::prepare(&shop).await?.place_many(&shop, 40, 8).await?;
        shop.quiet().await?;
        let durables = shop.deliveries(&shop.stream().await?).await?;
        let once = durables.iter().filter(|durable| durable.events >= 40 && durable.delivered == durable.events);
        ensure!(once.count() == Service::ALL.len(), "{durables:?}");
        shop.finish().await
    })
}

#[test]
fn doctor_points_a_shared_account_to_the_upgrade() -> Result<()> {
    in_shared_shop(async |shop| {
        shop.end(&Workload::prepare(shop).await?.place_each(shop).await?).await?;
        let check = accounts_check(shop).await?;
        ensure!(check["state"] == "warning" && check["remedy"].to_string().contains("UPGRADING.md"), "{check}");
        Ok(())
    })
}
