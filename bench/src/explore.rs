//! Measures an exploration and a replay of many flows, each against one replay. Each command runs in its own process.

use anyhow::{Context, ensure};
use clap::Args;

use crate::replay::{RATE, meshctl, timed};
use crate::report::{Goal, Report, Series};
use crate::shop::Shop;

/// An order with a cancellation.
const CANCELLED: &str = "../tests/flows/cancelled_in_flight.jsonl";

/// An order of two sellers with a cancellation, and its project.
const MARKETPLACE: [&str; 3] =
    ["../examples/marketplace/flows/cancelled.jsonl", "--project", "../examples/marketplace"];

/// The arguments of the marketplace's exploration.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Marketplace {
    /// Use the services' existing binaries
    #[arg(long)]
    no_build: bool,
}

impl Marketplace {
    /// `meshctl` builds the services for debugging, as it does for any project.
    pub(crate) fn measure(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let unoptimised = if cfg!(debug_assertions) { "the services and of meshctl" } else { "the services" };
        report.section(&format!(
            "Explore the marketplace: two sellers and a cancellation, debug builds of {unoptimised}"
        ));
        let run = |words: &[&str]| meshctl(None, &[words, &MARKETPLACE].concat());
        run(if self.no_build { &["replay", "--no-build"] } else { &["replay"] })?;
        let [mut replay, mut explore, mut races] =
            ["one replay, s", "exploration, s", "exploration and races, s"].map(Series::new);
        let [mut orders, mut steps, mut pairs] =
            ["distinct orders", "steps run", "pairs of steps raced"].map(Series::new);
        for _ in 0..runs {
            replay.push(run(&["replay", "--no-build"])?.seconds);
            let explored = run(&["explore", "--no-build", "--strict"])?;
            let raced = run(&["explore", "--no-build", "--strict", "--races"])?;
            explore.push(explored.seconds);
            races.push(raced.seconds);
            orders.push(explored.report["flows"][0]["orders"].as_f64().context("no count of orders")?);
            steps.push(explored.report["flows"][0]["steps_run"].as_f64().context("no count of steps")?);
            pairs.push(raced.report["races"]["pairs"]["sellers"].as_f64().context("no count of pairs")?);
        }
        [&replay, &explore, &races, &orders, &steps, &pairs].into_iter().for_each(|series| report.series(series));
        report.ratio("exploration / one replay", &explore, &replay, Goal::Under(15.0));
        report.ratio("exploration and races / one replay", &races, &replay, Goal::Under(30.0));
        Ok(())
    }
}

/// Times `explore --races` on the demo requests of what `meshctl init` writes. The time includes the demo and the sandbox's start.
pub(crate) fn templates(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    let build = if cfg!(debug_assertions) { "a debug" } else { "a release" };
    report.section(&format!("Explore the templates: the demo's flows and their races, with {build} build of meshctl"));
    let folder = tempfile::tempdir()?;
    for language in ["python", "typescript", "rust"] {
        let project = folder.path().join(language).display().to_string();
        meshctl(None, &["init", &project, "--language", language, "--mesh", ".."])?;
        // This builds the project, and installs the servers.
        meshctl(None, &["demo", "--project", &project])?;
        let mut seconds = Series::new(format!("{language}, s"));
        for _ in 0..runs {
            seconds
                .push(meshctl(None, &["explore", "--races", "--strict", "--no-build", "--project", &project])?.seconds);
        }
        report.value(&seconds, Goal::Under(30.0));
    }
    Ok(())
}

/// How much there is to replay.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Flows that are replayed at once
    #[arg(long, default_value_t = 1_000)]
    flows: u64,
}

impl Size {
    pub(crate) async fn measure(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        exploration(report, runs)?;
        self.many_flows(report, runs).await
    }

    async fn many_flows(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        report.section(&format!("Behaviour diff: {} confirmed orders", self.flows));
        let (shop, folder) = (Shop::start().await?, tempfile::tempdir()?);
        let files = ["one", "all"].map(|name| folder.path().join(name).display().to_string());
        let flow = shop.send(self.flows, RATE).await?.first().context("no order")?.to_string();
        shop.rest().await?;
        meshctl(Some(&shop.nats()), &["capture", &flow, "-o", &files[0]])?;
        let captured = meshctl(Some(&shop.nats()), &["capture", "--state", "completed", "-o", &files[1]])?.report;
        ensure!(captured["flows"] == self.flows, "{captured}");
        drop(shop);

        let mut times = ["replay of one flow, s", "replay of all, s"].map(Series::new);
        let mut peaks = ["most memory for one flow, MiB", "most memory for all, MiB"].map(Series::new);
        for _ in 0..runs {
            for (index, file) in files.iter().enumerate() {
                let ran = timed(None, &["replay", file, "--no-build", "--markdown"])?;
                times[index].push(ran.seconds);
                peaks[index].push(ran.peak);
            }
        }
        times.iter().chain(&peaks).for_each(|series| report.series(series));
        report.ratio("all / one", &times[1], &times[0], Goal::Under(60.0));
        Ok(())
    }
}

fn exploration(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    report.section("Explore: an order with a cancellation");
    let [mut replay, mut explore, mut orders] = ["one replay, s", "exploration, s", "distinct orders"].map(Series::new);
    for _ in 0..runs {
        replay.push(meshctl(None, &["replay", CANCELLED, "--no-build"])?.seconds);
        let explored = meshctl(None, &["explore", CANCELLED, "--no-build"])?;
        let flow = &explored.report["flows"][0];
        ensure!(flow["ended_by"].is_null(), "the search was not whole: {flow}");
        explore.push(explored.seconds);
        orders.push(flow["orders"].as_f64().context("no count of orders")?);
    }
    [&replay, &explore, &orders].into_iter().for_each(|series| report.series(series));
    report.ratio("exploration / one replay", &explore, &replay, Goal::Under(30.0));
    Ok(())
}
