//! Extra services for the replay tests: loyalty, and builds of payments with one bug each. The variable `BUILD` selects one.

use std::process::ExitCode;

use anyhow::anyhow;
use events::{InventoryFailed, OrderCancelled, OrderCreated, RefundIssued, RefundReason};
use mesh::{Failure, Handled, Received, Service, Subscriber, Tx};
use payments::domain::Payment;
use payments::store;
use payments::subscribers::{ChargeCustomer, RefundCancelledOrder, RefundFailedOrder};

/// The total that the build `superstitious` rejects.
const UNLUCKY: i64 = 1_313;

#[tokio::main]
async fn main() -> ExitCode {
    let build = std::env::var("BUILD").unwrap_or_default();
    let payments = Service::new("payments", env!("CARGO_PKG_VERSION"), sqlx::migrate!("../migrations/payments"))
        .routes(payments::http::routes())
        .replay(payments::replay::Balances);
    let charges = |service: Service| service.subscribe(ChargeCustomer);
    let service = match build.as_str() {
        "loyalty" => loyalty::service(),
        "superstitious" => {
            payments.subscribe(Superstitious).subscribe(RefundFailedOrder).subscribe(RefundCancelledOrder)
        }
        "wrong-refund" => charges(payments).subscribe(WrongRefund).subscribe(RefundCancelledOrder),
        "forgotten-refund" => charges(payments).subscribe(ForgottenRefund).subscribe(RefundCancelledOrder),
        "removed-refund" => charges(payments).subscribe(RefundCancelledOrder),
        // Without `RefundFailedOrder`, which makes up for the bug whenever inventory gets the cancellation first.
        "no-tombstone" => charges(payments).subscribe(NoTombstone),
        _ => return ExitCode::from(2),
    };
    service.main().await
}

struct Superstitious;

impl Subscriber for Superstitious {
    type Event = OrderCreated;
    const NAME: &'static str = ChargeCustomer::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<OrderCreated>) -> Result<Handled, Failure> {
        if received.event.total.minor == UNLUCKY {
            // Not a rejection, so that all attempts have to be used up.
            return Err(Failure::Retry(anyhow!("an unlucky total for {}", received.event.customer_id)));
        }
        ChargeCustomer.handle(tx, received).await
    }

    fn policy(&self) -> mesh::Policy {
        mesh::Policy { attempts_max: 3, ..mesh::Policy::default() }
    }
}

struct WrongRefund;

impl Subscriber for WrongRefund {
    type Event = InventoryFailed;
    const NAME: &'static str = RefundFailedOrder::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<InventoryFailed>) -> Result<Handled, Failure> {
        let order_id = received.event.order_id;
        let Some(Payment::Charged(charge)) = store::lock(tx, order_id).await? else {
            return Ok(Handled::NoEffect("nothing_charged"));
        };
        let (payment_id, refund_id, mut amount) = (charge.payment_id, tx.derive_id("refund"), charge.bill.amount);
        amount.minor -= 100;
        store::refund(tx, order_id, payment_id, refund_id).await?;
        tx.publish(&RefundIssued { order_id, payment_id, refund_id, amount, reason: RefundReason::InventoryFailed })?;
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

    async fn handle(&self, tx: &mut Tx, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
        if store::lock(tx, received.event.order_id).await?.is_none() {
            return Ok(Handled::NoEffect("nothing_charged"));
        }
        RefundCancelledOrder.handle(tx, received).await
    }
}
