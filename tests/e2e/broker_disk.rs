//! While the broker's disk rejects writes, orders are still accepted. Their events are published once it recovers.

use std::time::Duration;

use acceptance::shop::{End, Service};
use anyhow::{Result, ensure};

use crate::broker_outage::order_for;
use crate::{run, shop};

/// How long writes fail: longer than the timeout of a publish.
const OUTAGE: Duration = Duration::from_secs(8);

#[test]
fn a_broker_disk_failure_loses_no_request_and_no_event() -> Result<()> {
    run(async {
        let shop = shop("broker-disk").start().await?;
        let customer = shop.customer("EUR", 900_000_000).await?;
        let mug = shop.stocked(900_000_000).await?;
        let before = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
        shop.ends(before, End::Confirmed).await?;
        shop.quiet().await?;
        let pids = shop.pids().await?;

        shop.nats().process().fail_writes(true)?;
        let orders = order_for(&shop, OUTAGE, customer, &mug).await?;
        // The server acknowledges nothing, so no event may count as sent.
        let waiting = shop.servers().unsent(Service::Orders).await?;
        ensure!(waiting.len() == orders.len(), "{} events are unsent for {} orders", waiting.len(), orders.len());
        // The server stores nothing until it is restarted, even if its disk works again.
        shop.nats().process().fail_writes(false)?;
        shop.nats().restart().await?;

        for order in orders {
            shop.ends(order, End::Confirmed).await?;
        }
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}
