//! Cancels orders at each stage of their flow, and checks that everything is compensated.

use acceptance::shop::{End, Service, Shop};
use anyhow::{Result, ensure};
use uuid::Uuid;

use super::flows::timeline;
use super::in_shared_shop;

const PAID_IN: i64 = 10_000;

/// Orders one mug. Returns the ids of the customer and the order.
async fn order_a_mug(shop: &Shop) -> Result<(Uuid, Uuid)> {
    let customer = shop.customer("EUR", PAID_IN).await?;
    let mug = shop.stocked(1).await?;
    Ok((customer, shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?))
}

async fn cancel(shop: &Shop, order: Uuid) -> Result<()> {
    let answer = shop.cancel(order).await?;
    ensure!(answer.status == 200 && answer.body["cancel_reason"] == "customer", "{}", answer.text);
    shop.wait_published(order, "orders.order_cancelled.v1").await
}

async fn sorted_timeline(shop: &Shop, order: Uuid) -> Result<Vec<String>> {
    let mut events = timeline(shop, order).await?;
    events.sort_unstable();
    Ok(events)
}

#[test]
fn an_order_cancelled_before_payment_is_not_charged() -> Result<()> {
    in_shared_shop(async |shop| {
        let payments = shop.replica(Service::Payments);
        payments.freeze().await?;
        // No account can be opened while payments is paused, so this customer orders without one.
        let order = shop.place(shop.stranger(), "EUR", &[("never-kept", 1, 1_999)]).await?;
        cancel(shop, order).await?;
        payments.thaw().await?;
        shop.ends(order, End::Cancelled("customer")).await?;
        let expected = ["orders.order_cancelled", "orders.order_created", "payments.payment_declined"];
        ensure!(sorted_timeline(shop, order).await? == expected);
        Ok(())
    })
}

#[test]
fn an_order_cancelled_during_payment_is_refunded() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", PAID_IN).await?;
        let mug = shop.stocked(1).await?;
        let payments = shop.replica(Service::Payments);
        payments.freeze().await?;
        let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
        cancel(shop, order).await?;
        payments.thaw().await?;
        // Payments consumes the order before the cancellation. Inventory then receives the payment for an order that it knows
        // to be cancelled.
        let expected = [
            "inventory.inventory_failed",
            "orders.order_cancelled",
            "orders.order_created",
            "payments.payment_processed",
            "payments.refund_issued",
        ];
        ensure!(sorted_timeline(shop, order).await? == expected);
        shop.ends(order, End::Cancelled("customer")).await?;
        ensure!(shop.balance(customer).await? == PAID_IN);
        Ok(())
    })
}

#[test]
fn an_order_cancelled_between_payment_and_reservation_is_refunded_and_released() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", PAID_IN).await?;
        let mug = shop.stocked(1).await?;
        let inventory = shop.replica(Service::Inventory);
        inventory.freeze().await?;
        let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
        shop.wait_published(order, "payments.payment_processed.v1").await?;
        cancel(shop, order).await?;
        shop.wait_published(order, "payments.refund_issued.v1").await?;
        inventory.thaw().await?;
        // Inventory consumes all three events in stream order, so it reserves and then releases.
        let expected = [
            "inventory.inventory_released",
            "inventory.inventory_reserved",
            "orders.order_cancelled",
            "orders.order_created",
            "payments.payment_processed",
            "payments.refund_issued",
        ];
        ensure!(sorted_timeline(shop, order).await? == expected);
        shop.ends(order, End::Cancelled("customer")).await?;
        ensure!(shop.balance(customer).await? == PAID_IN);
        Ok(())
    })
}

#[test]
fn a_second_cancellation_changes_nothing() -> Result<()> {
    in_shared_shop(async |shop| {
        let inventory = shop.replica(Service::Inventory);
        let (_, order) = order_a_mug(shop).await?;
        inventory.freeze().await?;
        let first = shop.cancel(order).await?;
        let second = shop.cancel(order).await?;
        inventory.thaw().await?;
        // It does not matter whether the first cancellation was in time, only that the second changes nothing.
        ensure!(first.status == second.status && first.body["version"] == second.body["version"], "{}", second.text);
        Ok(())
    })
}

#[test]
fn an_order_past_its_deadline_is_cancelled_and_refunded() -> Result<()> {
    in_shared_shop(async |shop| {
        let customer = shop.customer("EUR", PAID_IN).await?;
        let mug = shop.stocked(1).await?;
        let inventory = shop.replica(Service::Inventory);
        inventory.freeze().await?;
        let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
        shop.wait_published(order, "payments.payment_processed.v1").await?;
        let overdue = format!("update mesh.scheduled set due_at = now() where flow_id = '{order}'");
        shop.servers().execute(Service::Orders, overdue).await?;
        shop.wait_published(order, "orders.order_cancelled.v1").await?;
        inventory.thaw().await?;
        shop.ends(order, End::Cancelled("deadline")).await?;
        let expected = [
            "inventory.inventory_released",
            "inventory.inventory_reserved",
            "orders.order_cancelled",
            "orders.order_created",
            "orders.order_overdue",
            "payments.payment_processed",
            "payments.refund_issued",
        ];
        ensure!(sorted_timeline(shop, order).await? == expected);
        ensure!(shop.balance(customer).await? == PAID_IN);
        Ok(())
    })
}
