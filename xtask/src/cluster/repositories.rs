//! Creates the repositories of two teams, and their images: `travel` in Python, and `reports` in TypeScript.
//!
//! The base images of the generated Dockerfiles are in a registry, so the images have this machine's interpreters instead.
//! `cargo xtask image --generated` tests the Dockerfiles.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install;
use serde_json::{Value, json};

use super::images::{self, Image, REGISTRY, TEAM_NEXT, TEAM_TAG};
use super::shell::Shell;
use crate::tree;

const TRAVEL_SERVICES: [&str; 3] = ["trips", "flights", "hotels"];

/// Creates both in `state`, and the images of `travel`. It installs their dependencies, so it needs the network.
pub(super) fn create(meshctl: &Path, state: &Path) -> anyhow::Result<()> {
    for (name, flags) in [("travel", "--language python"), ("reports", "--language typescript --service reports")] {
        tree::output(Command::new(meshctl).args(["init", name]).args(flags.split(' ')).current_dir(state))?;
        tree::output(Command::new("git").args(["init", name]).current_dir(state))?;
    }
    let image = with_project(state, "travel")?;
    add_python(&image, &state.join("travel/.venv"))?;
    let of_service = |name| service("travel", name, &["/app/.venv/bin/python", "-m", &format!("services.{name}")]);
    image.pack_each(&TRAVEL_SERVICES.map(of_service)).map(drop)
}

/// Does the work of the team `reports`, as `docs/guides/teams.md` teaches it, and gives the node its image.
pub(super) async fn write_reports(shell: &Shell) -> anyhow::Result<()> {
    let pull = "export MESH_NATS_URL=tls://nats.travel.svc:4222 MESH_NATS_CA=$PWD/keys/ca.crt
        export MESH_NATS_CREDS=$PWD/keys/reports-read-only.nk
        cd reports
        meshctl contracts pull";
    // NATS accepts the new key once Kubernetes has updated its files.
    shell.until(pull, |_| true).await?;
    shell.run("cd reports; meshctl new subscriber count-trip --service reports --on trips.trip_requested").await?;
    let folder = shell.desk.join("reports");
    fs::write(folder.join("reports.ts"), include_str!("reports.ts.in"))?;
    // The table has no key, so that a repeated effect shows.
    fs::write(folder.join("reports.sql"), "create table if not exists trip (trip_id uuid, traveller text);\n")?;
    // The stream may already hold trips, and the team counts those too.
    shell.run(r#"sed -i '1a "deliver_policy": "all",' reports/nats/consumers/reports.json"#).await?;
    shell.run("cd reports; meshctl sync; meshctl check --only contracts").await?;

    let image = with_project(&shell.state, "reports")?;
    image.add_installed(&install::node().await?, "bin/node")?;
    image.pack_each(&[service("reports", "reports", &["node", "reports.ts"])])?;
    images::import(shell).await
}

fn with_project(state: &Path, project: &str) -> anyhow::Result<Image> {
    let image = Image::new(state, project)?;
    tree::run(Command::new("cp").arg("-a").arg(state.join(project)).arg(image.place("app")?))?;
    Ok(image)
}

/// The names and the configuration of a service's image.
fn service(project: &str, name: &str, command: &[&str]) -> (Vec<String>, Value) {
    let names = [TEAM_TAG, TEAM_NEXT].map(|tag| format!("{REGISTRY}/{project}/{name}:{tag}"));
    let variables = ["PATH=/bin", "HOME=/tmp", "PYTHONUNBUFFERED=1"];
    (names.into(), json!({ "Cmd": command, "WorkingDir": "/app", "Env": variables, "User": "65532:65532" }))
}

/// Adds the interpreter of a virtual environment, its standard library, and the system libraries that extension modules link.
fn add_python(image: &Image, environment: &Path) -> anyhow::Result<()> {
    let python = environment.join("bin/python");
    image.add_installed(&python, "app/.venv/bin/python")?;
    let standard = tree::output(Command::new(python).args(["-c", "import os; print(os.path.dirname(os.__file__))"]))?;
    let standard = Path::new(standard.trim());
    for entry in fs::read_dir(standard)? {
        let path = entry?.path();
        // These two can be ten times the size of the rest.
        if !path.ends_with("site-packages") && !path.ends_with("test") {
            let place = image.place(path.to_str().context("a path of Python is not UTF-8")?)?;
            tree::run(Command::new("cp").arg("-a").arg(&path).arg(place))?;
        }
    }
    let mut find = Command::new("find");
    let modules = tree::output(find.arg(standard.join("lib-dynload")).arg(environment).args(["-name", "*.so"]))?;
    modules.lines().try_for_each(|module| image.add_libraries(module.as_ref()))
}
