//! Measures how fast the relay drains a backlog.

use std::time::{Duration, Instant};

use async_nats::jetstream;
use tokio::time::MissedTickBehavior;

use crate::cores::Shares;
use crate::occupancy::Occupancy;
use crate::rig::Rig;
use crate::verify;

/// Drains a backlog, timed from the start of the relay to the last acknowledged row. `committed` is the expected number of
/// events in the stream afterwards.
pub(crate) async fn drain(rig: &Rig, rows: usize, committed: usize) -> anyhow::Result<Effort> {
    let effort = unchecked(rig, rows, committed).await?;
    verify::nothing_lost_or_reordered(rig, committed).await?;
    Ok(effort)
}

/// The measurements of one drain.
pub(crate) struct Effort {
    /// Events per second.
    pub(crate) rate: f64,
    /// CPU time, in the order of [`Shares::NAMES`].
    pub(crate) shares: [Duration; 3],
    /// Per cent of the time, in the order of [`Occupancy::NAMES`].
    pub(crate) occupancy: [f64; 3],
}

/// Like [`drain`] without verifying the stream, for callers that measure something else first.
pub(crate) async fn unchecked(rig: &Rig, rows: usize, committed: usize) -> anyhow::Result<Effort> {
    rig.fill(rows).await?;
    anyhow::ensure!(rig.pending().await? == i64::try_from(rows)?, "the backlog was not filled");
    let mut stream = jetstream::new(rig.nats.admin().await?).get_stream(mesh::STREAM).await?;
    let (before, watched) = (Shares::now()?, Occupancy::watch()?);
    let begun = Instant::now();
    let relay = rig.relay().await?;
    let mut look = tokio::time::interval(Duration::from_millis(10));
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Follow progress on the stream. Polling the outbox scans all deleted rows that are not vacuumed yet, which at this
    // frequency would take much of a core from the relay.
    while usize::try_from(stream.info().await?.state.messages)? < committed || !rig.is_drained().await? {
        look.tick().await;
    }
    let rate = rows as f64 / begun.elapsed().as_secs_f64();
    let (occupancy, shares) = (watched.finish()?, before.elapsed()?);
    relay.stop().await?;
    Ok(Effort { rate, shares, occupancy })
}
