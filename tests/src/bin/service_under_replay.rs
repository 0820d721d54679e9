//! Extra services for the replay tests: loyalty, and builds of payments and orders with one bug each. `BUILD` selects one.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use events::{
    CancelReason, FailureReason, InventoryFailed, InventoryReserved, OrderCancelled, OrderConfirmed, OrderCreated,
    PaymentProcessed, RefundIssued, RefundReason,
};
use payments::domain::Payment;
use payments::store;
use payments::subscribers::{ChargeCustomer, RefundCancelledOrder, RefundFailedOrder};
use sagamesh::prelude::*;
use uuid::Uuid;

/// The total that the build `superstitious` rejects.
const UNLUCKY: i64 = 1_313;

fn build() -> String {
    std::env::var("BUILD").unwrap_or_default()
}

#[tokio::main]
async fn main() -> ExitCode {
    let orders = Service::new("orders", env!("CARGO_PKG_VERSION"), sqlx::migrate::Migrator::DEFAULT).saga::<Order>();
    let payments = Service::new("payments", env!("CARGO_PKG_VERSION"), sqlx::migrate!("../migrations/payments"))
        .routes(payments::http::routes())
        .replay(payments::replay::Balances);
    let charges = |service: Service| service.subscribe(ChargeCustomer);
    let service = match build().as_str() {
        "loyalty" => loyalty::service(),
        "superstitious" => {
            payments.subscribe(Superstitious).subscribe(RefundFailedOrder).subscribe(RefundCancelledOrder)
        }
        "wrong-refund" => charges(payments).subscribe(WrongRefund).subscribe(RefundCancelledOrder),
        "forgotten-refund" => charges(payments).subscribe(ForgottenRefund).subscribe(RefundCancelledOrder),
        "lost-amount" => charges(payments).subscribe(LostAmount).subscribe(RefundCancelledOrder),
        "removed-refund" => charges(payments).subscribe(RefundCancelledOrder),
        // Without `RefundFailedOrder`, which makes up for the bug whenever inventory gets the cancellation first.
        "no-tombstone" => charges(payments).subscribe(NoTombstone),
        "deferred-refund" => charges(payments).subscribe(DeferredRefund).subscribe(RefundCancelledOrder),
        "assumed-payment" => charges(payments).subscribe(RefundFailedOrder).subscribe(AssumedPayment),
        "second-connection" => charges(payments).subscribe(SecondConnection).subscribe(RefundCancelledOrder),
        "eager-join" | "unnoticed-deadline" => orders,
        "pruned-inbox" => orders.subscribe(PruneInbox),
        _ => return ExitCode::from(2),
    };
    service.main().await
}

struct Superstitious;

impl Subscriber for Superstitious {
    type Event = OrderCreated;
    const NAME: &'static str = ChargeCustomer::NAME;
    const PUBLISHES: sagamesh::Publishes = ChargeCustomer::PUBLISHES;

    async fn handle(&self, tx: &mut Tx, received: Received<OrderCreated>) -> Result<Handled, Failure> {
        if received.event.total.minor == UNLUCKY {
            // Not a rejection, so that all attempts have to be used up.
            return Err(Failure::Retry(anyhow!("an unlucky total for {}", received.event.customer_id)));
        }
        ChargeCustomer.handle(tx, received).await
    }

    fn policy(&self) -> sagamesh::Policy {
        sagamesh::Policy { attempts_max: 3, ..sagamesh::Policy::default() }
    }
}

struct WrongRefund;

impl Subscriber for WrongRefund {
    type Event = InventoryFailed;
    const NAME: &'static str = RefundFailedOrder::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<InventoryFailed>) -> Result<Handled, Failure> {
        let order_id = received.event.order_id;
        let Some(Payment::Charged(charge)) = store::lock(&mut *tx, order_id).await? else {
            return Ok(Handled::NoEffect("nothing_charged"));
        };
        let payment_id = charge.payment_id;
        let refund_id = tx.derive_id("refund");
        let mut amount = charge.bill.amount;
        amount.minor -= 100;
        store::refund(&mut *tx, order_id, payment_id, refund_id).await?;
        let reason = match received.event.reason {
            FailureReason::UnknownSku => RefundReason::UnknownSku,
            _ => RefundReason::InventoryFailed,
        };
        tx.publish(&RefundIssued { order_id, payment_id, refund_id, amount, reason })?;
        Ok(Handled::Compensated("refund"))
    }
}

struct ForgottenRefund;

impl Subscriber for ForgottenRefund {
    type Event = InventoryFailed;
    const NAME: &'static str = RefundFailedOrder::NAME;

    async fn handle(&self, _: &mut Tx, _: Received<InventoryFailed>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

/// The bug: assumes that `OrderCreated` always arrives before `OrderCancelled`.
struct NoTombstone;

impl Subscriber for NoTombstone {
    type Event = OrderCancelled;
    const NAME: &'static str = RefundCancelledOrder::NAME;
    const PUBLISHES: sagamesh::Publishes = RefundCancelledOrder::PUBLISHES;

    async fn handle(&self, tx: &mut Tx, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
        if store::lock(&mut *tx, received.event.order_id).await?.is_none() {
            return Ok(Handled::NoEffect("nothing_charged"));
        }
        RefundCancelledOrder.handle(tx, received).await
    }
}

/// The bug: leaves the refund of a cancelled order to the cancellation, which then finds it marked as done.
#[subscriber("refund-failed-order")]
async fn deferred_refund(tx: &mut Tx, received: Received<InventoryFailed>) -> Result<Handled, Failure> {
    let order_id = received.event.order_id;
    let refund_id = tx.derive_id("refund");
    match store::lock(&mut *tx, order_id).await? {
        Some(Payment::Charged(charge)) if received.event.shortages.is_empty() => {
            store::refund(&mut *tx, order_id, charge.payment_id, refund_id).await?;
            Ok(Handled::Effect)
        }
        _ => RefundFailedOrder.handle(tx, received).await,
    }
}

/// The bug: loses the amount of a refunded payment, which no event shows.
#[subscriber("refund-failed-order")]
async fn lost_amount(tx: &mut Tx, received: Received<InventoryFailed>) -> Result<Handled, Failure> {
    let update = sqlx::query("update payment set amount = 1 where order_id = $1").bind(received.event.order_id);
    let handled = RefundFailedOrder.handle(tx, received).await?;
    update.execute(&mut *tx).await?;
    Ok(handled)
}

/// The bug: writes on a connection of its own, and only for an order that was charged.
#[subscriber("refund-failed-order")]
async fn second_connection(tx: &mut Tx, received: Received<InventoryFailed>) -> Result<Handled, Failure> {
    let handled = RefundFailedOrder.handle(tx, received).await?;
    if matches!(handled, Handled::Compensated(_)) {
        let pool = sqlx::PgPool::connect(&std::env::var("MESH_DATABASE_URL").context("no database")?).await?;
        sqlx::query("insert into refund_note default values").execute(&pool).await?;
        pool.close().await;
    }
    Ok(handled)
}

/// The bug: fails without the row that `OrderCreated` writes.
#[subscriber("refund-cancelled-order")]
async fn assumed_payment(tx: &mut Tx, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
    store::lock(&mut *tx, received.event.order_id).await?.context("no payment")?;
    RefundCancelledOrder.handle(tx, received).await
}

/// The bug: forgets a delivery that can still be repeated.
#[subscriber("prune-inbox")]
async fn prune_inbox(tx: &mut Tx, _event: OrderConfirmed) -> Result<Handled, Failure> {
    sqlx::query("delete from mesh.inbox where subscriber = 'confirm-order'").execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

/// Orders as a join of the payment and the reservation.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Order {
    paid: bool,
    reserved: bool,
}

#[saga("order", ends_when = self.paid && self.reserved)]
impl Order {
    #[step(on = [OrderCreated], publishes![OrderConfirmed, OrderCancelled])]
    fn created(&mut self, effects: &mut Effects, order_id: Uuid) {
        // The bug: checks the join in a step that is no part of it.
        effects.publish_if(build() == "eager-join" && self.has_ended(), OrderConfirmed { order_id });
        // The bug: the saga does not learn that its deadline has cancelled the order.
        if build() == "unnoticed-deadline" && !self.has_ended() {
            effects.schedule(OrderCancelled { order_id, reason: CancelReason::Deadline }, Duration::from_mins(2));
        }
    }

    #[step(on = [PaymentProcessed], publishes![OrderConfirmed])]
    fn paid(&mut self, effects: &mut Effects, order_id: Uuid) {
        self.paid = true;
        effects.publish_if(self.reserved, OrderConfirmed { order_id });
    }

    #[step(on = [InventoryReserved], name = "confirm-order", publishes![OrderConfirmed])]
    fn reserved(&mut self, effects: &mut Effects, order_id: Uuid) {
        self.reserved = true;
        effects.publish_if(self.paid, OrderConfirmed { order_id });
    }
}
