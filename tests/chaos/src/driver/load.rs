//! Generates the order load of a run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use acceptance::shop::{Flow, Placed};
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

/// Places the scheduled orders, and more while a fault is active.
pub(super) async fn place(run: &Run<'_>) -> Result<Vec<Placed>> {
    let load = run.schedule.load;
    let mut pace = interval(Duration::from_secs(1) / load.per_second.max(1));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let start = (0_u32, SeededRng::new(run.schedule.seed ^ FLOWS), pace);
    let flows = stream::unfold(start, |(sent, dice, pace)| next(run, sent, dice, pace));
    let orders = flows.map(|(turn, flow)| async move {
        let placed = run.workload.place(run.shop, flow).await?;
        if turn % OTHERS_EVERY == 0 {
            run.workload.pay_in(run.shop).await?;
            run.workload.restock(run.shop).await?;
        }
        run.accepted.send_modify(|accepted| *accepted += 1);
        Ok(placed)
    });
    let placed = orders.buffer_unordered(load.clients).try_collect().await;
    // Release any trigger that still waits for more orders.
    run.accepted.send_replace(u32::MAX);
    placed
}

async fn next(
    run: &Run<'_>,
    sent: u32,
    mut dice: SeededRng,
    mut pace: Interval,
) -> Option<((u32, Flow), (u32, SeededRng, Interval))> {
    let load = run.schedule.load;
    let enough = sent >= load.orders && run.calm.load(Relaxed);
    if enough || sent >= load.orders.saturating_mul(MOST) {
        return None;
    }
    pace.tick().await;
    Some(((sent, dice.pick(&SHARES)), (sent + 1, dice, pace)))
}
