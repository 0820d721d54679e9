//! Connections that break at the worst moment, such as during the reply to COMMIT, or that go silent.

use std::time::Duration;

use acceptance::shop::{Service, Shop, Workload};
use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use sagamesh_testkit::{Direction, wait};

use crate::{ACK_WAIT, run, shop};

const LIMIT: Duration = Duration::from_secs(90);
/// The numbers of reply bytes after which a database connection is cut, to hit a statement, a transaction or a commit.
const CUTS: [u64; 4] = [1, 333, 2_000, 7_777];

#[test]
fn a_database_connection_cut_mid_reply_loses_and_repeats_nothing() -> Result<()> {
    run(async {
        let shop = shop("database-links").linked().ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        let cuts = async {
            for bytes in CUTS {
                try_join_all(Service::ALL.map(|service| cut(&shop, service, bytes))).await?;
            }
            Ok(())
        };
        shop.under_load(&workload, cuts).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

/// Cuts one of a service's database connections after `bytes` more bytes have arrived.
async fn cut(shop: &Shop, service: Service, bytes: u64) -> Result<()> {
    let link = &shop.servers().links(service)?.database;
    let before = link.passed_bytes(Direction::ToClient);
    link.cut_after(Direction::ToClient, bytes);
    wait::until(&format!("{bytes} bytes to {service}"), LIMIT, || async {
        let passed = link.passed_bytes(Direction::ToClient) - before;
        if passed >= bytes { Ok(()) } else { Err(format!("{passed} bytes")) }
    })
    .await?;
    Ok(link.heal().await?)
}

#[test]
fn a_silent_broker_connection_is_replaced() -> Result<()> {
    run(async {
        let shop = shop("broker-links").linked().ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        let silence = async { try_join_all(Service::ALL.map(|service| fall_silent(&shop, service))).await.map(drop) };
        shop.under_light_load(&workload, silence).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

/// Drops all traffic from the broker to a service, until the service opens a new connection.
async fn fall_silent(shop: &Shop, service: Service) -> Result<()> {
    let link = &shop.servers().links(service)?.nats[0];
    let before = link.accepted();
    link.blackhole(Direction::ToClient);
    wait::until(&format!("{service} to replace its silent connection"), LIMIT, || async {
        if link.accepted() > before { Ok(()) } else { Err("it still waits") }
    })
    .await?;
    link.reset();
    Ok(link.heal().await?)
}
