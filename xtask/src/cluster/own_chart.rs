//! Installs one service of a project with a team's own chart, as `docs/install/own-chart.md` shows it, and upgrades it.

use anyhow::{Context, ensure};

use super::evidence::nothing_has_failed;
use super::given;
use super::images::{REGISTRY, TEAM_NEXT, TEAM_TAG};
use super::page::Page;
use super::project::{REQUEST_TRIP, shrink, until_green};
use super::release::VERSION;
use super::shell::Shell;
use super::travel::MESHCTL;

pub(super) const NAMESPACES: [&str; 1] = ["travel"];

pub(super) async fn run(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &NAMESPACES).await?;
    given::emptied(shell, &["trips", "flights", "hotels", "observer"]).await?;
    shell.run(r#"cp -a "$STATE/travel" ."#).await?;
    let [_docker_build, mesh, settings, services] = &page.project;
    shell.run(mesh).await?;
    shell.run(settings).await?;
    shrink(shell, "travel/helm/production.yaml")?;
    shell.run(&replaced(services, "in trips flights hotels;", "in flights hotels;")?).await?;

    let [install] = &page.own_chart;
    shell.run(install).await?;
    nothing_has_failed(shell, "travel").await?;
    serves(shell, TEAM_TAG).await?;
    shell.passed("own chart: installed beside two services of the chart `service`, and a trip is confirmed");

    shell.run(&replaced(install, &format!("image.tag={TEAM_TAG}"), &format!("image.tag={TEAM_NEXT}"))?).await?;
    serves(shell, TEAM_NEXT).await?;
    until_green(shell).await?;
    shell.passed("own chart: upgraded; a trip is confirmed, and doctor is green");
    Ok(())
}

fn replaced(block: &str, from: &str, to: &str) -> anyhow::Result<String> {
    ensure!(block.contains(from), "there is no `{from}` in:\n{block}");
    Ok(block.replace(from, to))
}

/// The pods have this build beside the sidecar, and a new trip passes through all three services.
async fn serves(shell: &Shell, tag: &str) -> anyhow::Result<()> {
    let images = "jsonpath={.items[*].spec.containers[*].image}";
    let pods =
        format!("kubectl --namespace travel get pods --selector app.kubernetes.io/instance=trips --output '{images}'");
    let expected = format!("{REGISTRY}/travel/trips:{tag} {REGISTRY}/sagamesh/sidecar:{VERSION}");
    shell.until(&pods, |found| found == expected).await?;
    let trip: serde_json::Value = shell.until(REQUEST_TRIP, |_| true).await?.parse()?;
    let id = trip["trip_id"].as_str().with_context(|| format!("no trip in {trip}"))?;
    // The first line of a capture is its header.
    let capture = format!("{MESHCTL} capture {id} --output - | tail -n +2");
    shell.until(&capture, |flow| flow.contains("trips.trip_confirmed")).await.map(drop)
}
