//! A service's database goes down under load and comes back. The service recovers without intervention.

use acceptance::shop::{Service, Workload};
use anyhow::{Context, Result, ensure};
use testkit::Postgres;

use crate::{run, shop};

/// An orderly restart, then a crash with recovery.
async fn restart_then_crash(postgres: &Postgres) -> Result<()> {
    postgres.restart().await?;
    postgres.kill9().await;
    Ok(postgres.restart().await?)
}

#[test]
fn services_survive_a_database_restart_and_crash_under_load() -> Result<()> {
    run(async {
        let shop = shop("database-outage").own_postgres().start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        let outages = async {
            for service in Service::ALL {
                restart_then_crash(shop.servers().postgres(service)?)
                    .await
                    .with_context(|| format!("the database of {service}"))?;
                // Wait until this service has reconnected before stopping the next database.
                shop.ready().await?;
            }
            Ok(())
        };
        shop.under_load(&workload, outages).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}
