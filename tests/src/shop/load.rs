//! Generates orders of every kind, each with its expected outcome.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{MissedTickBehavior, interval};
use uuid::Uuid;

use super::{End, Shop};

const CURRENCY: &str = "EUR";
const PRICE: i64 = 1_999;
/// Enough for every test.
const PLENTY: i64 = 900_000_000;
/// The number of customers that share the load. Fewer than the concurrent orders, so that accounts are contended.
const CUSTOMERS: usize = 6;

/// The four paths that an order can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Paid and reserved.
    Confirmed,
    /// The customer cannot pay.
    Declined,
    /// Paid, out of stock, refunded.
    OutOfStock,
    /// Cancelled by the customer right after it was placed.
    Cancelled,
}

impl Flow {
    /// All of them.
    pub const ALL: [Flow; 4] = [Flow::Confirmed, Flow::Declined, Flow::OutOfStock, Flow::Cancelled];
}

/// A placed order and its expected outcome.
#[derive(Debug, Clone, Copy)]
pub struct Placed {
    /// The order.
    pub order_id: Uuid,
    /// The expected outcome.
    pub end: End,
}

/// The accounts and stock needed for orders of every kind.
#[derive(Debug, Clone)]
pub struct Workload {
    rich: Vec<Uuid>,
    poor: Uuid,
    plenty: String,
    empty: String,
}

impl Workload {
    /// Opens the accounts and creates the stock.
    ///
    /// # Errors
    /// When a service refuses.
    pub async fn prepare(shop: &Shop) -> Result<Workload> {
        let mut rich = Vec::new();
        for _ in 0..CUSTOMERS {
            rich.push(shop.customer(CURRENCY, PLENTY).await?);
        }
        let poor = shop.customer(CURRENCY, PRICE - 1).await?;
        Ok(Workload { rich, poor, plenty: shop.stocked(PLENTY).await?, empty: shop.stocked(0).await? })
    }

    /// Places one order.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn place(&self, shop: &Shop, flow: Flow) -> Result<Placed> {
        let turn = usize::try_from(shop.next_number()).unwrap_or_default() % self.rich.len();
        let (customer, sku, end) = match flow {
            Flow::Confirmed | Flow::Cancelled => (self.rich[turn], &self.plenty, End::Confirmed),
            Flow::Declined => (self.poor, &self.plenty, End::Cancelled("payment_declined")),
            Flow::OutOfStock => (self.rich[turn], &self.empty, End::Cancelled("out_of_stock")),
        };
        let order_id = shop.place(customer, CURRENCY, &[(sku, 1, PRICE)]).await?;
        if flow != Flow::Cancelled {
            return Ok(Placed { order_id, end });
        }
        // The cancellation races with the confirmation; the response shows which one won.
        let answer = shop.cancel(order_id).await?;
        match answer.status {
            200 => Ok(Placed { order_id, end: End::Cancelled("customer") }),
            409 => Ok(Placed { order_id, end }),
            status => bail!("a cancellation was answered {status}: {}", answer.text),
        }
    }

    /// Makes a small deposit into one of the accounts.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn pay_in(&self, shop: &Shop) -> Result<()> {
        shop.pay_in(self.rich[0], 1).await
    }

    /// Adds one unit to the well-stocked SKU.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn restock(&self, shop: &Shop) -> Result<()> {
        shop.restock(&self.plenty, 1).await
    }

    /// Places one order of each flow, concurrently.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn place_each(&self, shop: &Shop) -> Result<Vec<Placed>> {
        self.place_many(shop, Flow::ALL.len(), Flow::ALL.len()).await
    }

    /// Places `count` orders, `at_once` of them concurrently, cycling through the flows.
    ///
    /// # Errors
    /// When the service refuses.
    pub async fn place_many(&self, shop: &Shop, count: usize, at_once: usize) -> Result<Vec<Placed>> {
        let flows = Flow::ALL.into_iter().cycle().take(count);
        stream::iter(flows).map(|flow| self.place(shop, flow)).buffer_unordered(at_once).try_collect().await
    }
}

/// The minimum number of orders placed under load.
const UNDER_LOAD_MIN: usize = 12;
/// The interval between waves. Leaves room for recovery on two cores that are shared with other tests.
const WAVE_EVERY: Duration = Duration::from_millis(800);
/// The same for faults that mostly wait for leases and timeouts.
const LIGHT_WAVE_EVERY: Duration = Duration::from_secs(2);

impl Shop {
    /// Places waves of one order of each kind while `faults` runs. Then waits until each has its expected outcome.
    ///
    /// # Errors
    /// When a service refuses, a fault fails, or an order ends otherwise.
    pub async fn under_load(&self, workload: &Workload, faults: impl Future<Output = Result<()>>) -> Result<()> {
        self.in_waves(WAVE_EVERY, workload, faults).await
    }

    /// Like [`under_load`](Shop::under_load), with fewer waves, for faults that last many seconds.
    ///
    /// # Errors
    /// Those of [`under_load`](Shop::under_load).
    pub async fn under_light_load(&self, workload: &Workload, faults: impl Future<Output = Result<()>>) -> Result<()> {
        self.in_waves(LIGHT_WAVE_EVERY, workload, faults).await
    }

    async fn in_waves(
        &self,
        every: Duration,
        workload: &Workload,
        faults: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let over = AtomicBool::new(false);
        let load = async {
            let mut placed = Vec::new();
            let mut waves = interval(every);
            waves.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while placed.len() < UNDER_LOAD_MIN || !over.load(Ordering::Relaxed) {
                waves.tick().await;
                placed.extend(workload.place_each(self).await?);
            }
            Ok(placed)
        };
        let faults = async {
            let done = faults.await;
            over.store(true, Ordering::Relaxed);
            done
        };
        let (placed, ()) = tokio::try_join!(load, faults)?;
        self.end(&placed).await
    }

    /// Waits until these orders have ended, and checks their outcomes.
    ///
    /// # Errors
    /// When one ends otherwise, or not in time.
    pub async fn end(&self, placed: &[Placed]) -> Result<()> {
        for Placed { order_id, end } in placed {
            self.ends(*order_id, *end).await?;
        }
        Ok(())
    }
}
