//! Compares the relay with other outbox libraries on the same PostgreSQL and nats-server. Each drains the same number of
//! committed events of about 500 bytes to JetStream, and awaits every acknowledgement.

mod peer;

use std::time::Duration;

use crate::drain::drain;
use crate::drained::Drained;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::textbook;
use peer::{Installed, PEERS};

/// The largest backlog. The peers take a while to drain it, and a deeper one would not make them faster.
const EVENTS_MAX: usize = 20_000;

/// How long the textbook poller runs. A sample suffices: its poll interval keeps its rate constant.
const TEXTBOOK_TIME: Duration = Duration::from_secs(10);

/// The measurements of one peer.
struct Measured {
    name: &'static str,
    rate: Series,
    reordered: Series,
}

/// Drains the same number of events with the relay and with each peer, `runs` times after a warm-up run.
pub(crate) async fn against_peers(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let events = rows.min(EVENTS_MAX);
    let installed = Installed::prepare().await?;
    let mut relay = Series::new("relay, events/s");
    let names = PEERS.iter().map(|peer| peer.name).chain(["textbook poller in Rust"]);
    let mut measured: Vec<Measured> = names.map(Measured::of).collect();
    for run in 0..=runs {
        eprintln!("Other outboxes run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let rig = Rig::start(Sync::Always).await?;
        let rate = drain(&rig, events, events).await?.rate;
        let mut drained = Vec::new();
        for peer in &PEERS {
            drained.push(installed.run(peer, &rig, events).await?);
        }
        drained.push(textbook::drain(&rig, events, TEXTBOOK_TIME).await?);
        if run > 0 {
            relay.push(rate);
            measured.iter_mut().zip(drained).for_each(|(measured, drained)| measured.push(&drained));
        }
    }
    report.section(&format!(
        "Other outboxes: relay against peers, {events} events, same PostgreSQL and nats-server, sync always"
    ));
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
