//! While NATS is down for a minute, orders are still accepted, and the services recover without intervention.

use std::time::Duration;

use acceptance::shop::{End, Service, Shop, order_request};
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use mesh::clock::{Clock, System};
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use crate::{run, shop};

/// How long the broker is down.
const OUTAGE: Duration = Duration::from_secs(60);
/// The interval between orders during the outage.
const PACE: Duration = Duration::from_millis(400);
/// How soon publishing must resume after the broker returns.
const RESUMES_WITHIN: Duration = Duration::from_secs(2);

#[test]
fn a_broker_outage_only_delays_events() -> Result<()> {
    run(async {
        let shop = shop("broker-outage").start().await?;
        let customer = shop.customer("EUR", 900_000_000).await?;
        let mug = shop.stocked(900_000_000).await?;
        let before = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
        shop.ends(before, End::Confirmed).await?;
        shop.quiet().await?;
        let pids = shop.pids().await?;
        let last_before = stream(&shop).await?.cached_info().state.last_sequence;

        shop.nats().kill9().await;
        let orders = order_for(&shop, OUTAGE, customer, &mug).await?;
        ensure!(orders.len() > 100, "only {} orders in a minute", orders.len());
        let waiting = shop.servers().unsent(Service::Orders).await?;
        ensure!(waiting.len() == orders.len(), "{} events are unsent for {} orders", waiting.len(), orders.len());
        shop.nats().restart().await?;
        let back = System.now().as_offset();

        for order in orders {
            shop.ends(order, End::Confirmed).await?;
        }
        // The time is the stream's, because the relay moves a row out of the outbox some time after its event is stored.
        let took = stream(&shop).await?.get_raw_message(last_before + 1).await?.time - back;
        ensure!(took < RESUMES_WITHIN, "publishing resumed {took} after the return");
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

async fn stream(shop: &Shop) -> Result<jetstream::stream::Stream> {
    Ok(jetstream::new(shop.nats().admin().await?).get_stream(mesh::STREAM).await?)
}

/// Places an order at every tick. Each must be accepted at the first attempt.
pub(crate) async fn order_for(shop: &Shop, duration: Duration, customer: Uuid, sku: &str) -> Result<Vec<Uuid>> {
    let end = Instant::now() + duration;
    let mut ticks = interval(PACE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut orders = Vec::new();
    while ticks.tick().await < end {
        let request = order_request(customer, "EUR", &[(sku, 1, 1_999)]).key(shop.next_key());
        let reply = shop.send(&request).await.context("an order while the broker is down")?;
        orders.push(shop.accepted(&reply)?);
    }
    Ok(orders)
}
