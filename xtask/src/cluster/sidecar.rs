//! Installs a generated TypeScript service with its sidecar, and checks that each event has one effect across a rollout.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::json;
use testkit::install;

use super::evidence::nothing_has_failed;
use super::images::{Image, REGISTRY, TEAM_TAG};
use super::shell::Shell;
use super::{given, page};
use crate::tree;

/// The project's name too.
pub(super) const NAMESPACE: &str = "notebook";
const GUIDE: &str = "docs/guides/sidecar.md";

/// Generates the project in `state`, and builds the equivalent of its Dockerfile from this machine's Node.js.
pub(super) async fn build_image(state: &Path) -> anyhow::Result<()> {
    let project = state.join(NAMESPACE);
    fs::create_dir(&project)?;
    let new = ["new", "service", "notes", "--language", "typescript", "--mesh"];
    // Without this file, the service would join the checkout's project.
    fs::write(project.join("mesh.toml"), format!("[project]\nname = {NAMESPACE:?}\n"))?;
    tree::output(Command::new(state.join("bin/meshctl")).args(new).arg(tree::root()).current_dir(&project))?;
    let (image, node) = (Image::new(state, "notes")?, install::node().await?.canonicalize()?);
    image.add_installed(&node)?;
    // `new service` has installed the dependencies there.
    tree::run(Command::new("cp").arg("-R").arg(project.join("apps/notes")).arg(image.place("app")?))?;
    let path = format!("PATH={}", node.parent().context("Node.js is in no folder")?.display());
    let config = json!({ "Cmd": ["node", "--import", "tsx", "notes.ts"], "WorkingDir": "/app", "Env": [path], "User": "65532:65532" });
    image.pack(&[format!("{REGISTRY}/{NAMESPACE}/notes:{TEAM_TAG}")], &config)
}

pub(super) async fn run(shell: &Shell) -> anyhow::Result<()> {
    given::databases(shell, &[NAMESPACE]).await?;
    shell.run(r#"cp -R "$STATE/notebook" ."#).await?;
    shell.run(&commands()?).await?;
    nothing_has_failed(shell, NAMESPACE).await?;
    let containers = "kubectl --namespace notebook get deployment/notes --output 'jsonpath={.spec.template.spec.containers[*].name}'";
    let containers = shell.run(containers).await?;
    ensure!(containers == "serve program", "the pod has the containers {containers}");
    shell.passed("sidecar: program and sidecar run in one pod, and none failed or restarted");

    let unsigned = "curl -sS --output /dev/null --write-out '%{http_code}' -H 'Content-Type: application/cloudevents+json' \
                    -d '{}' http://notes.notebook.svc:3000/mesh/subscribers/take-note";
    shell.until(unsigned, |status| status == "401").await?;
    shell.run(r#"curl -sS --fail-with-body -H 'Content-Type: application/json' -d '{"key": "1"}' http://notes.notebook.svc:3000/notes"#).await?;
    until_taken(shell, 1).await?;
    shell.passed("sidecar: a signed event is handled, and an unsigned one is refused");

    schedule(shell, 2..=300).await?;
    shell.run("kubectl --namespace notebook rollout restart deployment/notes").await?;
    shell.run("kubectl --namespace notebook rollout status deployment/notes --timeout=5m").await?;
    until_taken(shell, 300).await?;
    shell.passed("sidecar: across a rollout, each of 300 events has one effect, and there is no dead letter");
    Ok(())
}

fn commands() -> anyhow::Result<String> {
    Ok(page::blocks(GUIDE, "sh")?
        .remove("On Kubernetes")
        .with_context(|| format!("{GUIDE} has no installation"))?
        .concat())
}

/// Schedules five events a second.
async fn schedule(shell: &Shell, keys: RangeInclusive<u32>) -> anyhow::Result<()> {
    let (first, last) = keys.into_inner();
    let sql = format!(
        "select count(mesh.schedule('notes.note_requested.v1', n, json_build_object('key', n::text), n * interval '200 ms')) \
         from generate_series({first}, {last}) n"
    );
    shell.run(&given::query("notes", &sql)).await.map(drop)
}

async fn until_taken(shell: &Shell, notes: u32) -> anyhow::Result<()> {
    let sql = "select count(*), count(distinct key), \
                      (select count(*) from mesh.outbox_sent where event_type = 'notes.note_taken.v1'), \
                      (select count(*) from mesh.dead_letter) from note";
    shell
        .until(&given::query("notes", sql), |counts| counts.trim() == format!("{notes}|{notes}|{notes}|0"))
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_guide_has_the_commands_that_install_the_service() {
        assert!(super::commands().unwrap().contains("helm install notes helm/service --namespace notebook"));
    }
}
