//! P9: the relay against other outboxes that do the same work on the same PostgreSQL and nats-server: drain so many
//! committed facts of about 500 bytes to JetStream, with each acknowledgement awaited.

pub(crate) mod check;
mod peer;

use std::time::Duration;

use crate::drain::drain;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::textbook;
use peer::{Installed, PEERS};

/// The most facts that are drained. The peers are slow enough for this to take a while, and a deeper backlog would not
/// make them faster.
const FACTS_MOST: usize = 20_000;

/// How long the textbook poller is watched: its rate is bound by its own sleep and does not change.
const TEXTBOOK_TIME: Duration = Duration::from_secs(10);

/// A run whose stream was found to hold every fact once.
pub(crate) struct Drained {
    /// Facts a second.
    pub(crate) rate: f64,
    /// Facts that were stored after a later one of their key.
    pub(crate) reordered: usize,
}

/// What is measured of one peer.
struct Measured {
    name: &'static str,
    rate: Series,
    reordered: Series,
}

/// Drains the same number of facts with the relay and with each peer, `runs` times after one that warms up.
pub(crate) async fn against_peers(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let facts = rows.min(FACTS_MOST);
    let installed = Installed::prepare().await?;
    let mut relay = Series::new("relay, events/s");
    let names = PEERS.iter().map(|peer| peer.name).chain(["textbook poller in Rust"]);
    let mut measured: Vec<Measured> = names.map(Measured::of).collect();
    for run in 0..=runs {
        eprintln!("P9 run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let rig = Rig::start(Sync::Always).await?;
        let rate = drain(&rig, facts, facts).await?.rate;
        let mut drained = Vec::new();
        for peer in &PEERS {
            drained.push(installed.run(peer, &rig, facts).await?);
        }
        drained.push(textbook::drain(&rig, facts, TEXTBOOK_TIME).await?);
        if run > 0 {
            relay.push(rate);
            measured.iter_mut().zip(drained).for_each(|(measured, drained)| measured.push(&drained));
        }
    }
    report.section(&format!("P9: relay against peers, {facts} events, same PostgreSQL and nats-server, sync always"));
    for Measured { name, rate, .. } in &measured {
        report.ratio(&format!("relay / {name}"), &relay, rate, Goal::AtLeast(1.0));
    }
    report.series(&relay);
    for Measured { rate, reordered, .. } in &measured {
        report.series(rate);
        report.series(reordered);
    }
    Ok(())
}

impl Measured {
    fn of(name: &'static str) -> Self {
        let (rate, reordered) = (format!("{name}, events/s"), format!("{name}, out of order"));
        Self { name, rate: Series::new(rate), reordered: Series::new(reordered) }
    }

    fn push(&mut self, drained: &Drained) {
        self.rate.push(drained.rate);
        self.reordered.push(drained.reordered as f64);
    }
}
