//! Runs `describe` on each Cargo service, to learn what its code declares.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::Failure;
use project::programs::Launch;
use project::{FILE, Program};
use sagamesh_contracts::description::ServiceDescription;
use serde_json::Value;
use tokio::process::Command;

/// A program that takes longer is assumed to have started serving instead.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Collects the descriptions of the services that support `describe`. The others keep their hand-written catalogue entries.
pub(super) async fn all(launches: &[Launch]) -> anyhow::Result<Vec<ServiceDescription>> {
    let mut described = Vec::new();
    for launch in launches.iter().filter(|launch| matches!(launch.service.program, Program::Cargo(_))) {
        let name = &launch.service.name;
        let answer = ask(launch).await.with_context(|| format!("`{name} describe` failed"))?;
        let service: ServiceDescription =
            serde_json::from_value(answer).with_context(|| format!("cannot read what `{name} describe` printed"))?;
        if service.service != *name {
            let other = &service.service;
            return Err(Failure::usage(format!("{FILE} lists `{name}`, and its code says `{other}`: use one name")));
        }
        if service.database != launch.service.database {
            let database = service.database;
            let remedy = format!("set `database = {database}` under [services.{name}]");
            return Err(Failure::usage(format!("{FILE} and the code disagree on a database for {name}: {remedy}")));
        }
        described.push(service);
    }
    Ok(described)
}

async fn ask(launch: &Launch) -> anyhow::Result<Value> {
    // A service may read its own settings before its command line, so it gets the variables that `dev` gives it.
    let data = tempfile::tempdir()?;
    let mut command = Command::new(&launch.serve.program);
    command.arg("describe").current_dir(&launch.directory).stdin(Stdio::null()).kill_on_drop(true);
    command.env_clear().envs(launch.service.dev_environment(data.path())?);
    let output = tokio::time::timeout(ANSWER_WITHIN, command.output()).await;
    let output = output.with_context(|| {
        let seconds = ANSWER_WITHIN.as_secs();
        format!(
            "it did not end within {seconds} seconds: either it starts too slowly, or it does not call `Service::main`"
        )
    })??;
    anyhow::ensure!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    serde_json::from_slice(&output.stdout).context("it printed something other than JSON")
}
