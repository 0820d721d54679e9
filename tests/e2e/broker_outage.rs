//! While NATS is down or its disk rejects writes, orders are still accepted, and the services recover without intervention.

use std::time::Duration;

use acceptance::shop::{End, Service, Shop, order_request};
use anyhow::{Context, Result, ensure};
use tokio::time::interval;
use uuid::Uuid;

use crate::{ACK_WAIT, run, shop};

/// The interval between orders during a fault.
const PACE: Duration = Duration::from_secs(1);
/// The orders during a fault. At that pace, they take longer than the timeout of a publish.
const ORDERS: usize = 9;

#[test]
fn a_broker_outage_only_delays_events() -> Result<()> {
    run(async {
        let shop = shop("broker-outage").ack_wait(ACK_WAIT).start().await?;
        shop.smoke_test().await?;
        let pids = shop.pids().await?;
        without_a_disk(&shop).await.context("a failure of the broker's disk")?;
        without_a_server(&shop).await.context("a killed broker")?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

async fn without_a_disk(shop: &Shop) -> Result<()> {
    shop.quiet().await?;
    shop.nats().process().fail_writes(true)?;
    let orders = order_in_vain(shop).await?;
    // The server stores nothing until it is restarted, even if its disk works again.
    shop.nats().process().fail_writes(false)?;
    recover(shop, orders).await
}

async fn without_a_server(shop: &Shop) -> Result<()> {
    shop.quiet().await?;
    shop.nats().kill9().await;
    recover(shop, order_in_vain(shop).await?).await
}

/// Places an order at every tick. Each must be accepted at the first attempt, and its event must not count as sent.
async fn order_in_vain(shop: &Shop) -> Result<Vec<Uuid>> {
    let customer = shop.customer("EUR", 1_000_000).await?;
    let mug = shop.stocked(1_000).await?;
    let mut ticks = interval(PACE);
    let mut orders = Vec::new();
    for _ in 0..ORDERS {
        ticks.tick().await;
        let request = order_request(customer, "EUR", &[(&mug, 1, 1_999)]).key(shop.next_key());
        orders.push(shop.accepted(&shop.send(&request).await?)?);
    }
    let waiting = shop.servers().unsent(Service::Orders).await?;
    ensure!(waiting.len() == ORDERS, "{} events are unsent for {ORDERS} orders", waiting.len());
    Ok(orders)
}

async fn recover(shop: &Shop, orders: Vec<Uuid>) -> Result<()> {
    shop.nats().restart().await?;
    for order in orders {
        shop.ends(order, End::Confirmed).await?;
    }
    Ok(())
}
