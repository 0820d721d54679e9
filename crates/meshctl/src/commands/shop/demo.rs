//! The shop's demo: places four orders in turn, and waits for each to end.

mod report;
mod scenario;

use std::time::Duration;

use anyhow::Context;
use cli_base::clock;
use cli_base::output::say;
use client::broker::Broker;
use project::permissions::OPERATOR;
use testkit::wait;
use uuid::Uuid;

use crate::commands::demo_run::{DemoMesh, DemoRun, all_handled};
use crate::commands::flows;
use crate::commands::shop::demo_data::CURRENCY;
use crate::commands::shop::http::{NewLine, NewOrder, Order, Shop};
use report::{Ended, Moved, Report, event_names};
use scenario::{Scenario, UNIT_PRICE};

/// How long one step of an order may take on a busy machine.
const STEP_WITHIN: Duration = Duration::from_secs(30);

/// The mesh and clients that the demo uses.
struct Stage<'a, M> {
    mesh: &'a M,
    shop: Shop,
    broker: Broker,
}

/// The balance, reserved stock and mail count, which an order may change.
#[derive(Debug, Clone, Copy)]
struct Holdings {
    balance: i64,
    reserved: i64,
    mails: usize,
}

/// Runs all scenarios.
pub(crate) async fn run(mesh: &impl DemoMesh) -> anyhow::Result<DemoRun<Report>> {
    let target = mesh.target();
    let broker = Broker::connect(&target, OPERATOR).await?;
    let stage = Stage { mesh, shop: Shop::of(target)?, broker };
    let mut orders = Vec::new();
    for scenario in &scenario::ALL {
        say(format_args!("placing an order: {}", scenario.title));
        orders.push(stage.play(scenario).await.with_context(|| format!("the order to be {}", scenario.title))?);
    }
    Ok(Report { orders }.into())
}

impl<M: DemoMesh> Stage<'_, M> {
    async fn play(&self, scenario: &Scenario) -> anyhow::Result<Ended> {
        let before = self.holdings(scenario).await?;
        let order_id = if scenario.cancelled_in_flight {
            self.place_and_cancel(scenario).await?
        } else {
            self.place(scenario).await?.order_id
        };
        // A timeout is not fatal here: the report lists it, and compares whatever has arrived.
        let complete = self.complete(order_id, scenario).await;
        self.quiet().await?;
        let order = self.shop.order(order_id).await?;
        let timeline = flows::timeline(&self.broker, order_id).await?;
        let after = self.holdings(scenario).await?;
        let charged = before.balance - after.balance;
        let moved = Moved { charged, reserved: after.reserved - before.reserved, mails: after.mails - before.mails };
        let mut ended = Ended::new(scenario, order, timeline, moved);
        if let Err(late) = complete {
            ended.problems.push(late.to_string());
        }
        Ok(ended)
    }

    async fn place(&self, scenario: &Scenario) -> anyhow::Result<Order> {
        let line = NewLine { sku: scenario.sku.to_owned(), quantity: 1, unit_price: UNIT_PRICE };
        let order = NewOrder { customer_id: scenario.customer, currency: CURRENCY.to_owned(), lines: vec![line] };
        self.shop.place(&order, &clock::draw_id().to_string()).await
    }

    /// Suspends inventory, so that the order is certain to be in flight when it is cancelled: charged but not reserved.
    async fn place_and_cancel(&self, scenario: &Scenario) -> anyhow::Result<Uuid> {
        let _still = self.mesh.hold("inventory");
        let order = self.place(scenario).await?;
        self.has_event(order.order_id, "payments.payment_processed").await?;
        self.shop.cancel(order.order_id, &clock::draw_id().to_string()).await?;
        self.has_event(order.order_id, "payments.refund_issued").await?;
        Ok(order.order_id)
    }

    async fn has_event(&self, order_id: Uuid, event: &str) -> anyhow::Result<()> {
        let seen = wait::until(event, STEP_WITHIN, || async {
            match flows::timeline(&self.broker, order_id).await {
                Ok(Some(timeline)) if timeline.has(event) => Ok(()),
                Ok(timeline) => {
                    Err(timeline.map_or("no event".to_owned(), |timeline| event_names(&timeline).join(", ")))
                }
                Err(error) => Err(format!("{error:#}")),
            }
        });
        Ok(seen.await?)
    }

    /// Waits until the flow has every event of the scenario and the order has its final status.
    async fn complete(&self, order_id: Uuid, scenario: &Scenario) -> anyhow::Result<()> {
        for event in scenario.events {
            self.has_event(order_id, event).await?;
        }
        self.shop.settled(order_id, STEP_WITHIN).await.map(drop)
    }

    /// Waits until every service has handled all events, so that nothing changes after the comparison.
    async fn quiet(&self) -> anyhow::Result<()> {
        Ok(wait::until("all events to be handled", STEP_WITHIN, || all_handled(&self.broker)).await?)
    }

    async fn holdings(&self, scenario: &Scenario) -> anyhow::Result<Holdings> {
        let account = self.shop.account(scenario.customer).await?.context("the customer has no account")?;
        let stock = self.shop.stock(scenario.sku).await?.context("the goods are unknown")?;
        Ok(Holdings { balance: account.balance, reserved: stock.reserved, mails: self.mesh.mails()? })
    }
}
