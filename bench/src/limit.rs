//! Compares the relay with bare publishing on the same servers, and with the CPU limit.
//!
//! Bare publishing neither reads nor moves rows, so the second ratio counts both: the CPU time of a bare publish plus a bare
//! row move is the least that any relay needs.

use std::time::{Duration, Instant};

use crate::broker::Copies;
use crate::cores::{Busy, Shares};
use crate::drain::{self, Effort};
use crate::occupancy::Occupancy;
use crate::raw;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

/// Messages in the pipelined baseline, which is slow when a single server syncs each message.
const PIPELINED_MESSAGES: usize = 20_000;

/// Drains `rows` events, and publishes and moves as many with bare code, `runs` times after a warm-up run.
pub(crate) async fn against_bare(
    report: &mut Report,
    runs: usize,
    rows: usize,
    copies: Copies,
    sync: Sync,
) -> anyhow::Result<()> {
    let (name, servers) = title(copies, sync);
    let mut relay = Series::new("relay, events/s");
    let mut batched = Series::new("bare client, atomic batches of 1000, messages/s");
    let mut pipelined = Series::new("bare client, pipelined singles, messages/s");
    let mut moved = Series::new("bare move of rows, rows/s");
    let mut allowed = Series::new("bare batches and moves with all cores busy, events/s");
    let mut costs = Costs::new();
    for run in 0..=runs {
        eprintln!("{name} run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let rig = Rig::with(copies, sync).await?;
        let effort = drain::drain(&rig, rows, rows).await?;
        let single = raw::pipelined(&rig, PIPELINED_MESSAGES).await?;
        let busy = Busy::now()?;
        let best = raw::batched(&rig, rows).await?;
        let publish = busy.elapsed()?;
        rig.fill(rows).await?;
        let busy = Busy::now()?;
        let begun = Instant::now();
        raw::move_all(&rig).await?;
        let (move_time, move_busy) = (begun.elapsed(), busy.elapsed()?);
        if run > 0 {
            relay.push(effort.rate);
            costs.push(rows, &effort, [publish, move_busy]);
            batched.push(best);
            pipelined.push(single);
            moved.push(rows as f64 / move_time.as_secs_f64());
            let cores = std::thread::available_parallelism()?.get();
            allowed.push((rows * cores) as f64 / (publish + move_busy).as_secs_f64());
        }
    }
    report.section(&format!("{name}: relay against bare publishing{servers}, {}", sync.label()));
    match (copies, sync) {
        (Copies::One, Sync::Always) => {
            report.ratio("relay / bare client in batches", &relay, &batched, Goal::AtLeast(0.85));
            report.ratio("relay / bare client, pipelined", &relay, &pipelined, Goal::AtLeast(7.0));
        }
        // In these setups pipelined publishes share a sync or wait for none, so they may beat batches.
        (Copies::Three, _) | (_, Sync::Default) => {
            let best = Series::best("the better of both", &batched, &pipelined);
            report.ratio("relay / the better bare way", &relay, &best, Goal::AtLeast(0.85));
        }
    }
    report.limit("relay / bare batches and moves with all cores busy", &relay, &allowed);
    for series in [&relay, &batched, &pipelined, &moved, &allowed].into_iter().chain(&costs.0) {
        report.series(series);
    }
    Ok(())
}

/// The CPU time per event of the relay's drain and of its two bare halves, and nats-server's occupancy.
struct Costs(Vec<Series>);

impl Costs {
    fn new() -> Self {
        let names = Shares::NAMES.into_iter().chain(["a bare publish in a batch", "a bare move"]);
        let cores = names.map(|name| format!("time of a core for an event: {name}, us"));
        let server = Occupancy::NAMES.map(|state| format!("under the relay, nats-server {state}, % of the time"));
        Self(cores.chain(server).map(Series::new).collect())
    }

    fn push(&mut self, events: usize, effort: &Effort, bare: [Duration; 2]) {
        let cores = effort.shares.into_iter().chain(bare).map(|time| time.as_secs_f64() * 1e6 / events as f64);
        for (series, figure) in self.0.iter_mut().zip(cores.chain(effort.occupancy)) {
            series.push(figure);
        }
    }
}

/// The name of the section, and the part of its title that describes the servers.
fn title(copies: Copies, sync: Sync) -> (&'static str, &'static str) {
    match (copies, sync) {
        (Copies::One, Sync::Always) => ("Relay", ""),
        (Copies::One, Sync::Default) => ("Relay with default sync", ""),
        (Copies::Three, Sync::Always) => ("Relay on three servers", " on three servers"),
        (Copies::Three, Sync::Default) => ("Relay on three servers with default sync", " on three servers"),
    }
}
