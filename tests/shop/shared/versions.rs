//! An event is dual-published in two major versions: both are stored, and it is handled once.

use acceptance::shop::{End, Service};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::in_shared_shop;

#[test]
fn a_dual_published_failure_is_refunded_once() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", 10_000).await?;
        let few = shop.stocked(1).await?;
        let duplicates = shop.metric(Service::Payments, "inbox_duplicates_total").await?;
        let order = shop.place(customer, "EUR", &[(&few, 3, 100)]).await?;
        shop.ends(order, End::Cancelled("out_of_stock")).await?;
        let evidence = shop.evidence().await?;
        let failed = |major: u16| -> Result<_> {
            let kind = format!("inventory.inventory_failed.v{major}");
            let published: Vec<_> =
                evidence.stream.iter().filter(|event| event.flow() == Some(order) && event.kind() == kind).collect();
            ensure!(published.len() == 1, "{} events of type {kind}", published.len());
            Ok(published[0])
        };
        let older = failed(1)?;
        let newer = failed(2)?;
        ensure!(
            older.id() != newer.id() && older.occurrence() == newer.occurrence(),
            "not two versions of one occurrence"
        );
        ensure!(older.occurrence() == older.id(), "the oldest major version must have the occurrence's id");
        ensure!((older.key_version(), newer.key_version()) == (Some(1), Some(2)));
        ensure!(older.sequence < newer.sequence && older.cause() == newer.cause() && older.hops() == newer.hops());
        let shortage = |body: Value| body["shortages"][0].clone();
        ensure!(shortage(older.json()) == json!({ "sku": few, "requested": 3, "available": 1 }), "{}", older.json());
        ensure!(shortage(newer.json()) == json!({ "sku": few, "requested": 3, "missing": 2 }), "{}", newer.json());

        let payments = evidence.mesh.get("payments").context("no tables of payments")?;
        let settled = payments.settled.iter().filter(|(_, subscriber)| subscriber == "refund-failed-order");
        let settlements = settled.filter(|(id, _)| [older.id(), newer.id()].contains(&Some(*id))).count();
        ensure!(settlements == 1, "{settlements} settlements of one occurrence");
        // Both versions reach payments, and one of them counts as a duplicate.
        let counted = shop.metric(Service::Payments, "inbox_duplicates_total").await? - duplicates;
        ensure!(counted >= 1, "{counted} duplicates");
        ensure!(shop.balance(customer).await? == 10_000);
        Ok(())
    })
}
