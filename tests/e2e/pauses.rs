//! A process is paused while it holds leases and in-flight deliveries, and later resumes unaware of the pause.

use acceptance::shop::{Service, Workload};
use anyhow::{Result, ensure};

use crate::{ACK_WAIT, run, shop};

#[test]
fn a_paused_replica_is_taken_over_and_does_no_harm_when_it_resumes() -> Result<()> {
    run(async {
        // A takeover must also keep the guarantees with the settings of an older project.
        let shop = shop("pauses").without_key_order().replicas(2).ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        shop.buckets_shared().await?;
        let before = workload.place_many(&shop, 12, 12).await?;
        for service in Service::ALL {
            shop.replica(service).freeze().await?;
        }
        // The orders end, although one replica of each service is paused while it holds their leases and deliveries.
        let meanwhile = workload.place_many(&shop, 12, 12).await?;
        shop.end(&before).await?;
        shop.end(&meanwhile).await?;
        for service in Service::ALL {
            shop.replica(service).thaw().await?;
        }
        let after = workload.place_many(&shop, 12, 12).await?;
        shop.end(&after).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}
