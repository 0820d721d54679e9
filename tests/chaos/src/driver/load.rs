//! Generates the order load of a run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use acceptance::shop::{Flow, Placed, Workload};
use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::run::Run;
use crate::dice::SeededRng;

/// Caps a run's orders at this multiple of the scheduled number, so that long faults do not make the load endless.
const MOST: u32 = 5;
/// Every n-th order comes with a deposit and a restock, so that every service has requests to answer.
const OTHERS_EVERY: u32 = 4;
/// Mixed into the seed, so that the sequence of order kinds is independent of the faults.
const FLOWS: u64 = 0x0f10_0000_0000_0000;
/// The kinds of orders, each repeated according to its weight.
const SHARES: [Flow; 10] = [
    Flow::Confirmed,
    Flow::Confirmed,
    Flow::Confirmed,
    Flow::Confirmed,
    Flow::Confirmed,
    Flow::Declined,
    Flow::OutOfStock,
    Flow::OutOfStock,
    Flow::Cancelled,
    Flow::Cancelled,
];

/// Places the orders of the shop in Rust.
pub(super) async fn place(run: &Run<'_>, workload: &Workload) -> Result<Vec<Placed>> {
    let order = async |number: u32, flow| {
        let placed = workload.place(run.shop, flow).await?;
        if number.is_multiple_of(OTHERS_EVERY) {
            workload.pay_in(run.shop).await?;
            workload.restock(run.shop).await?;
        }
        Ok(placed)
    };
    in_bursts(run, 1, |number, dice| order(number, dice.pick(&SHARES))).await
}

/// Places the scheduled orders, `burst` at a time, and more while a fault is active.
pub(super) async fn in_bursts<T, F: Future<Output = Result<T>>>(
    run: &Run<'_>,
    burst: u32,
    order: impl Fn(u32, &mut SeededRng) -> F,
) -> Result<Vec<T>> {
    let load = run.schedule.load;
    let mut pace = interval(Duration::from_secs(burst.into()) / load.per_second.max(1));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut dice = SeededRng::new(run.schedule.seed ^ FLOWS);
    let numbers = stream::unfold((0, pace), |(sent, pace)| next(run, burst, sent, pace));
    let orders = numbers.map(|number| order(number, &mut dice)).buffer_unordered(load.clients);
    let placed = orders.inspect_ok(|_| run.accepted.send_modify(|accepted| *accepted += 1)).try_collect().await;
    // Release any trigger that still waits for more orders.
    run.accepted.send_replace(u32::MAX);
    placed
}

async fn next(run: &Run<'_>, burst: u32, sent: u32, mut pace: Interval) -> Option<(u32, (u32, Interval))> {
    let load = run.schedule.load;
    let enough = sent >= load.orders && run.calm.load(Relaxed);
    if enough || sent >= load.orders.saturating_mul(MOST) {
        return None;
    }
    if sent.is_multiple_of(burst) {
        pace.tick().await;
    }
    Some((sent, (sent + 1, pace)))
}
