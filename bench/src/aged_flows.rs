//! Measures `meshctl flows` on a mesh with a long history, against one with a tenth of its flows and events.
//!
//! The history is written directly into the stream and both databases. The service and the observer then run on it, and the
//! observer goes on asking about each resting flow every five minutes. Each time includes 2.2 seconds of listening to heartbeats.

pub(crate) mod history;
mod rig;
mod service;

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use clap::Args;
use serde::Deserialize;

use crate::report::{Report, Series};
use history::History;
use rig::{AgedMesh, Run};

const STUCK: [&str; 4] = ["flows", "stuck", "--since", "14d"];

/// The size of the aged mesh.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Events in the stream. There are a tenth as many resting flows
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(2_000..))]
    pub(crate) events: u32,
}

/// The runs of each command on one mesh.
#[derive(Default)]
struct Measured {
    stuck: Vec<Run>,
    show: Vec<Run>,
    /// It reads the whole stream several times, so it runs once.
    without_observer: Vec<Run>,
}

pub(crate) async fn measure(report: &mut Report, runs: usize, Size { events }: Size) -> anyhow::Result<()> {
    report.section(&format!(
        "Aged flows: {events} events in the stream and {} resting flows from 400 days, against a tenth of both",
        events / 10
    ));
    let tenth = on_mesh(events / 10, runs).await?;
    let aged = on_mesh(events, runs).await?;
    for (name, tenth, aged) in [
        ("stuck", tenth.stuck, aged.stuck),
        ("show", tenth.show, aged.show),
        ("stuck without the observer", tenth.without_observer, aged.without_observer),
    ] {
        let tenth_seconds = Series::of(format!("{name}, a tenth, s"), tenth.iter().map(|run| run.seconds));
        let aged_seconds = Series::of(format!("{name}, aged, s"), aged.iter().map(|run| run.seconds));
        report.series(&tenth_seconds);
        report.series(&aged_seconds);
        report.ratio(&format!("{name}, aged / a tenth"), &aged_seconds, &tenth_seconds);
        report.series(&Series::of(format!("{name}, aged, MiB"), aged.iter().map(|run| run.peak_mib)));
    }
    Ok(())
}

/// Runs the commands, and checks that they find exactly the flows whose renewal has failed today.
async fn on_mesh(events: u32, runs: usize) -> anyhow::Result<Measured> {
    let history = History::new(events, history::DAYS);
    let mesh = AgedMesh::start(&history).await?;
    let (shown, others) = history.flows.split_first().context("the history is empty")?;
    let failed = BTreeSet::from_iter(others.iter().take(10).map(|flow| flow.id));
    mesh.fail_renewals(&failed).await?;
    let stuck = async || {
        let (run, found) = mesh.meshctl(&STUCK).await?;
        let reported = BTreeSet::deserialize(&found["groups"][0]["flow_ids"]).unwrap_or_default();
        let is_right = reported == failed && found["flows"] == failed.len() && found["uncovered"][0].is_null();
        ensure!(is_right, "flows stuck is wrong: {found}");
        anyhow::Ok((run, found["may_miss_old_flows"] == false))
    };
    let mut measured = Measured::default();
    for _ in 0..runs {
        let (run, has_used_observer) = stuck().await?;
        ensure!(has_used_observer, "flows stuck has not used the observer");
        measured.stuck.push(run);
        let (run, flow) = mesh.meshctl(&["flows", "show", &shown.id.to_string()]).await?;
        let is_whole = flow["facts"].as_array().is_some_and(|events| events.len() == shown.events as usize);
        ensure!(is_whole && flow["verdict"] == "resting", "flows show is wrong: {flow}");
        measured.show.push(run);
    }
    mesh.observer.kill9().await;
    measured.without_observer.push(stuck().await?.0);
    mesh.stop().await?;
    Ok(measured)
}
