//! Checks of an installation that several stages share.

use std::fs;

use anyhow::{Context, ensure};

use super::given::query;
use super::shell::Shell;

pub(super) async fn nothing_has_failed(shell: &Shell, namespace: &str) -> anyhow::Result<()> {
    let pods = shell.json(&format!("kubectl --namespace {namespace} get pods --output json")).await?;
    for pod in pods["items"].as_array().context("no list of pods")? {
        let name = &pod["metadata"]["name"];
        let status = &pod["status"];
        let lists =
            ["initContainerStatuses", "containerStatuses"].into_iter().filter_map(|list| status[list].as_array());
        let has_restarted = lists.flatten().any(|container| container["restartCount"] != 0);
        ensure!(status["phase"] != "Failed" && !has_restarted, "the pod {name} has failed or restarted");
    }
    Ok(())
}

pub(super) async fn nothing_is_left(shell: &Shell, namespaces: &[&str]) -> anyhow::Result<()> {
    for namespace in namespaces {
        let left = format!("kubectl --namespace {namespace} get all,networkpolicies --output name");
        shell.until(&left, str::is_empty).await?;
    }
    Ok(())
}

/// A query that counts the published events whose type matches `pattern`, and their keys.
pub(super) fn count_events(pattern: &str) -> String {
    format!("select count(*), count(distinct aggregate_id) from mesh.outbox_events where event_type ~ '{pattern}'")
}

/// Waits until both counts of a query are `expected`.
pub(super) async fn each_once(shell: &Shell, database: &str, sql: &str, expected: u64) -> anyhow::Result<()> {
    let agrees = |found: &str| found.trim() == format!("{expected}|{expected}");
    shell.until(&query(database, sql), agrees).await.with_context(|| format!("expected {expected} twice")).map(drop)
}

/// Checks that the output of `doctor` has no failure and, unlike its exit code, no warning either.
pub(super) fn is_green(findings: &str) -> anyhow::Result<()> {
    let has_warning = findings.lines().any(|line| line.starts_with("warning"));
    ensure!(findings.contains("no check failed") && !has_warning, "doctor is not green:\n{findings}");
    Ok(())
}

/// Reads and removes the file written by the documented `capture` command, which must contain this event.
pub(super) fn has_captured(shell: &Shell, event: &str) -> anyhow::Result<String> {
    let file = shell.desk.join("flows.jsonl");
    let captured = fs::read_to_string(&file)?;
    ensure!(captured.contains(event), "the capture has no {event}:\n{captured}");
    captured.lines().try_for_each(|line| serde_json::from_str::<serde_json::Value>(line).map(drop))?;
    fs::remove_file(file)?;
    Ok(captured)
}
