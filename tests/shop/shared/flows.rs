//! The paths of an order through the shop, and the events that each path publishes.

use acceptance::shop::{End, Shop};
use anyhow::{Result, ensure};
use uuid::Uuid;

use super::in_shared_shop;

/// The event types of an order, in stream order and without versions. A dual-published event appears once.
pub(super) async fn timeline(shop: &Shop, order_id: Uuid) -> Result<Vec<String>> {
    let evidence = shop.evidence().await?;
    let of_order = evidence.stream.iter().filter(|stored| stored.flow() == Some(order_id));
    let once = of_order.filter(|stored| stored.id() == stored.occurrence());
    Ok(once.map(|stored| stored.kind().trim_end_matches(".v1").to_owned()).collect())
}

#[test]
fn an_order_that_is_paid_and_reserved_is_confirmed() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", 10_000).await?;
        let mug = shop.stocked(5).await?;
        let pot = shop.stocked(1).await?;
        let order = shop.place(customer, "EUR", &[(&mug, 2, 1_999), (&pot, 1, 4_000)]).await?;
        shop.ends(order, End::Confirmed).await?;
        let expected = [
            "orders.order_created",
            "payments.payment_processed",
            "inventory.inventory_reserved",
            "orders.order_confirmed",
        ];
        ensure!(timeline(shop, order).await? == expected);
        ensure!(shop.balance(customer).await? == 10_000 - 2 * 1_999 - 4_000);
        let answer = shop.cancel(order).await?;
        ensure!(answer.status == 409, "a confirmed order was cancelled: {}", answer.text);
        Ok(())
    })
}

#[test]
fn an_order_that_cannot_be_paid_is_cancelled() -> Result<()> {
    in_shared_shop(async |shop| {
        let mug = shop.stocked(5).await?;
        let poor = shop.customer("EUR", 1_998).await?;
        let foreigner = shop.customer("USD", 10_000).await?;
        for (customer, why) in
            [(poor, "insufficient_funds"), (shop.stranger(), "unknown_account"), (foreigner, "currency_mismatch")]
        {
            let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
            shop.ends(order, End::Cancelled("payment_declined")).await?;
            let expected = ["orders.order_created", "payments.payment_declined", "orders.order_cancelled"];
            ensure!(timeline(shop, order).await? == expected, "{why}");
            let stream = shop.evidence().await?.stream;
            let declined = stream
                .iter()
                .find(|stored| stored.flow() == Some(order) && stored.kind() == "payments.payment_declined.v1");
            let reason = declined.map(|stored| stored.json()["reason"].clone());
            ensure!(reason == Some(why.into()), "expected {why}, was {reason:?}");
        }
        ensure!(shop.balance(poor).await? == 1_998 && shop.balance(foreigner).await? == 10_000);
        Ok(())
    })
}

#[test]
fn an_order_that_is_out_of_stock_is_refunded_and_cancelled() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", 10_000).await?;
        let few = shop.stocked(2).await?;
        let none = shop.stocked(0).await?;
        // Three cases: more than is in stock, one of two lines out of stock, and an unknown SKU.
        let baskets: [&[(&str, i64, i64)]; 3] =
            [&[(&few, 3, 100)], &[(&few, 1, 100), (&none, 1, 100)], &[("never-kept", 1, 100)]];
        for (lines, reason) in baskets.into_iter().zip(["out_of_stock", "out_of_stock", "unknown_sku"]) {
            let order = shop.place(customer, "EUR", lines).await?;
            shop.ends(order, End::Cancelled(reason)).await?;
            let expected = [
                "orders.order_created",
                "payments.payment_processed",
                "inventory.inventory_failed",
                "payments.refund_issued",
                "orders.order_cancelled",
            ];
            ensure!(timeline(shop, order).await? == expected, "{lines:?}");
        }
        ensure!(shop.balance(customer).await? == 10_000);
        Ok(())
    })
}
