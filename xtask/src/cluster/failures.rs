//! Deployments of `trips` that fail, with a build that adds a subscriber. None of them may stop the old build's flows unnoticed.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::Instant;

use super::shell::Shell;
use super::travel::{MESHCTL, UPGRADE_TRIPS};

pub(super) const MISTYPED_TAG: (&str, &str) = ("a mistyped tag", "--set image.tag=0.20 --timeout 30s");
pub(super) const OTHER_MISTAKES: [(&str, &str); 3] = [
    ("a missing Secret", "--set database.existingSecret=absent --timeout 30s"),
    ("a failed migration", "--set 'sidecar.migrate={/app/.venv/bin/python,-c,exit(1)}'"),
    (
        "a program that exits at once",
        "--set migrations.mode=disabled,sidecar.env.PYTHONHOME=/absent,startupSeconds=10 --timeout 60s",
    ),
];
/// Only the pods of a Deployment get this constraint, which no node satisfies.
const UNSCHEDULABLE: &str = "--set-json 'topologySpreadConstraints=[{\"maxSkew\": 1, \"topologyKey\": \"absent\", \
                             \"whenUnsatisfiable\": \"DoNotSchedule\"}]'";
const NOTICED_WITHIN: Duration = Duration::from_secs(60);

/// Gives `trips` a subscriber of its first event, for which every new trip would wait.
pub(super) async fn add_a_subscriber(shell: &Shell) -> anyhow::Result<()> {
    shell.run("cd travel; meshctl new subscriber audit --service trips --on TripRequested").await.map(drop)
}

pub(super) async fn nothing_is_declared(shell: &Shell, (mistake, flags): (&str, &str)) -> anyhow::Result<()> {
    let generation = "kubectl --namespace travel get deployment/trips --output 'jsonpath={.metadata.generation}'";
    let before = shell.run(generation).await?;
    let begun = Instant::now();
    let upgrade = shell.attempt(&format!("{UPGRADE_TRIPS} --wait {flags} 2>&1")).await?;
    let took = begun.elapsed().as_secs();
    ensure!(!upgrade.succeeded && upgrade.out.contains("trips-start"), "with {mistake}:\n{}", upgrade.out);
    let declared = shell.run(&format!("{MESHCTL} graph; {MESHCTL} doctor || true")).await?;
    ensure!(declared.contains("trips") && !declared.contains("audit"), "with {mistake}:\n{declared}");
    ensure!(shell.run(generation).await? == before, "with {mistake}, the pods were changed");
    shell.passed(&format!("{mistake} fails the upgrade after {took} s, and nothing is declared"));
    Ok(())
}

/// The build passes every hook, and its pods never run. `rollback` is the page's command.
pub(super) async fn a_stalled_rollout_is_noticed(shell: &Shell, rollback: &str) -> anyhow::Result<()> {
    shell.run(&format!("{UPGRADE_TRIPS} {UNSCHEDULABLE}")).await?;
    let begun = Instant::now();
    let names_it =
        |findings: &str| findings.contains("FAILED   subscriber trips/audit") && findings.contains("helm rollback");
    shell.until(&format!("! {MESHCTL} doctor"), names_it).await?;
    let is_above_the_alerts_limit = |line: &str| {
        let seconds = line.strip_prefix(r#"subscriber_awaited_seconds{subscriber="audit"} "#);
        seconds.and_then(|seconds| seconds.parse::<f64>().ok()).is_some_and(|seconds| seconds > 40.0)
    };
    let metrics = "curl -sS http://trips.travel.svc/metrics";
    shell.until(metrics, |metrics| metrics.lines().any(is_above_the_alerts_limit)).await?;
    let took = begun.elapsed();
    ensure!(took < NOTICED_WITHIN, "a stalled rollout was noticed after {took:?}");
    shell.run(rollback).await?;
    shell.until(metrics, |metrics| !metrics.lines().any(is_above_the_alerts_limit)).await?;
    shell.run(&format!("{MESHCTL} subscribers retire trips audit --yes")).await?;
    shell.passed(&format!(
        "doctor and the alert's metric show a stalled rollout after {} s; it is rolled back",
        took.as_secs()
    ));
    Ok(())
}
