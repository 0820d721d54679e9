//! P3: how fast a backlog drains, against the textbook poller on the same servers.

use std::time::{Duration, Instant};

use async_nats::jetstream;
use tokio::time::MissedTickBehavior;

use crate::cores::Shares;
use crate::occupancy::Occupancy;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::textbook;
use crate::verify;

/// How long the textbook is watched: its rate is bound by its own sleep and does not change.
const TEXTBOOK_TIME: Duration = Duration::from_secs(10);

/// Drains `rows` facts, `runs` times after one that warms up.
pub(crate) async fn against_textbook(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let mut relay = Series::new("relay, events/s");
    let mut textbook = Series::new("textbook poller, events/s");
    for run in 0..=runs {
        eprintln!("P3 run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let rig = Rig::start(Sync::Always).await?;
        let rate = drain(&rig, rows, rows).await?.rate;
        let slow = textbook::rate(&rig, 10_000, TEXTBOOK_TIME).await?;
        if run > 0 {
            relay.push(rate);
            textbook.push(slow);
        }
    }
    report.section("P3: relay against the textbook poller, same PostgreSQL and nats-server, sync always");
    report.ratio("relay / textbook poller", &relay, &textbook, Goal::AtLeast(100.0));
    for series in [&relay, &textbook] {
        report.series(series);
    }
    Ok(())
}

/// Drains a backlog, timed from the start of the relay to the last acknowledged row. `committed` is what the stream holds after it.
pub(crate) async fn drain(rig: &Rig, rows: usize, committed: usize) -> anyhow::Result<Effort> {
    let effort = unchecked(rig, rows, committed).await?;
    verify::nothing_lost_or_reordered(rig, committed).await?;
    Ok(effort)
}

/// What draining a backlog took.
pub(crate) struct Effort {
    /// Facts a second.
    pub(crate) rate: f64,
    /// The cores' time, in the order of [`Shares::NAMES`].
    pub(crate) shares: [Duration; 3],
    /// Per cent of the time, in the order of [`Occupancy::NAMES`].
    pub(crate) occupancy: [f64; 3],
}

/// As [`drain`], for whoever looks at something else before the stream is read.
pub(crate) async fn unchecked(rig: &Rig, rows: usize, committed: usize) -> anyhow::Result<Effort> {
    rig.fill(rows).await?;
    anyhow::ensure!(rig.pending().await? == i64::try_from(rows)?, "the backlog was not filled");
    let mut stream = jetstream::new(rig.nats.admin().await?).get_stream(mesh::STREAM).await?;
    let (before, watched) = (Shares::now()?, Occupancy::watch()?);
    let begun = Instant::now();
    let relay = rig.relay().await?;
    let mut look = tokio::time::interval(Duration::from_millis(10));
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The stream tells how far the relay is. A look at the outbox reads everything that was deleted and not vacuumed yet: so
    // often, and for all that time, it would take a good part of a core from what is measured.
    while usize::try_from(stream.info().await?.state.messages)? < committed || !rig.is_drained().await? {
        look.tick().await;
    }
    let rate = rows as f64 / begun.elapsed().as_secs_f64();
    let (occupancy, shares) = (watched.finish()?, before.elapsed()?);
    relay.stop().await?;
    Ok(Effort { rate, shares, occupancy })
}
