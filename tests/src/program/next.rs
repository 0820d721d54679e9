//! A simulated next release of orders, for rollout tests. It adds one migration and a new revision of one event.
//!
//! Everything else is the real orders service. `shop-under-test orders-next` runs it.

use std::time::Duration;

use anyhow::anyhow;
use envelope::Event;
use events::{CancelReason, PaymentDeclined};
use orders::domain::{Decision, Input, Status, on};
use orders::{Settings, deadline, http, store, subscribers};
use sagamesh::{Failure, Handled, Received, Service, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use sqlx::SqlSafeStr;
use sqlx::migrate::{Migration, MigrationType, Migrator};
use uuid::Uuid;

/// How often timers tick.
const PERIOD: Duration = Duration::from_secs(1);

/// A migration version far above any that orders will use.
const VERSION: i64 = 9_000;
const MIGRATION: &str = "alter table orders add column cancelled_by text;";

/// Revision 3 of `orders.order_cancelled`, which adds `cancelled_by`.
#[derive(Debug, Serialize, Deserialize)]
struct OrderCancelled {
    order_id: Uuid,
    reason: CancelReason,
    #[serde(skip_serializing_if = "Option::is_none")]
    cancelled_by: Option<String>,
}

impl Event for OrderCancelled {
    const DOMAIN: &'static str = "orders";
    const NAME: &'static str = "order_cancelled";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 3;

    fn key(&self) -> String {
        self.order_id.to_string()
    }
}

/// The service, ready to run.
pub(super) fn service(settings: Settings) -> Service {
    let this = sqlx::migrate!("../migrations/orders");
    let added = Migration::new(VERSION, "who cancelled".into(), MigrationType::Simple, MIGRATION.into_sql_str(), false);
    let migrations = this.iter().cloned().chain([added]).collect();
    Service::new("orders", "next", Migrator::with_migrations(migrations))
        .subscribe(subscribers::ConfirmOrder)
        .subscribe(CancelDeclinedOrder)
        .subscribe(subscribers::CancelRefundedOrder)
        .subscribe(subscribers::CancelOverdueOrder)
        .every(PERIOD, deadline::OrderDeadline)
        .routes(http::routes(settings))
        .operation::<http::PlaceOrder>()
        .operation::<http::CancelOrder>()
        .openapi(http::openapi())
}

/// Behaves as in the previous release, and also fills the new `cancelled_by` column and event field.
struct CancelDeclinedOrder;

impl Subscriber for CancelDeclinedOrder {
    type Event = PaymentDeclined;
    const NAME: &'static str = "cancel-declined-order";

    async fn handle(&self, tx: &mut Tx, received: Received<PaymentDeclined>) -> Result<Handled, Failure> {
        let order_id = received.event.order_id;
        let Some(order) = store::lock(&mut *tx, order_id).await? else {
            return Err(Failure::Retry(anyhow!("there is no order {order_id}")));
        };
        let reason = match on(Some(&order.status), Input::PaymentDeclined) {
            Decision::Cancel(reason) => reason,
            Decision::Keep(kept) => return Ok(Handled::NoEffect(kept.as_str())),
            other => return Err(Failure::Retry(anyhow!("a declined payment cannot mean {other:?}"))),
        };
        store::settle(&mut *tx, order, Status::Cancelled(reason.clone())).await?;
        let note = sqlx::query("update orders set cancelled_by = $2 where order_id = $1");
        note.bind(order_id).bind(Self::NAME).execute(&mut *tx).await?;
        tx.publish(&OrderCancelled { order_id, reason, cancelled_by: Some(Self::NAME.to_owned()) })?;
        Ok(Handled::Compensated("cancel"))
    }
}
