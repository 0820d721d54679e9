//! One order is one trace, across all services.

use std::collections::BTreeMap;

use acceptance::shop::{End, order_request};
use anyhow::{Result, ensure};

use super::in_shared_shop;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

#[test]
fn every_event_of_an_order_carries_the_trace_of_its_request() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", 10_000).await?;
        let mug = shop.stocked(1).await?;
        let none = shop.stocked(0).await?;
        for (sku, end, events) in [(&mug, End::Confirmed, 4), (&none, End::Cancelled("out_of_stock"), 6)] {
            let request = order_request(customer, "EUR", &[(sku, 1, 1_999)])
                .key(shop.next_key())
                .header("traceparent", format!("00-{TRACE}-{CLIENT_SPAN}-01"));
            let order = shop.accepted(&shop.settle(&request).await?)?;
            shop.ends(order, end).await?;
            let stream = shop.evidence().await?.stream;
            let of_order: Vec<_> = stream.iter().filter(|stored| stored.flow() == Some(order)).collect();
            ensure!(of_order.len() == events, "{} events", of_order.len());
            let mut spans = BTreeMap::new();
            for event in of_order {
                let context = event.header("ce-traceparent").unwrap_or_default();
                let parts: Vec<&str> = context.split('-').collect();
                ensure!(parts.len() == 4 && parts[1] == TRACE, "{} has the trace {context:?}", event.kind());
                // The versions of a dual-published event are one occurrence, and share one span.
                let of_span = *spans.entry(parts[2].to_owned()).or_insert(event.occurrence());
                ensure!(
                    parts[2] != CLIENT_SPAN && of_span == event.occurrence(),
                    "{} has no span of its own",
                    event.kind()
                );
            }
        }
        Ok(())
    })
}
