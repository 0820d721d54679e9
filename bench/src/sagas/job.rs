//! Runs a measurement in a child process without network access, and hands its outcome back.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use sagamesh_testkit::ChildProcess;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::namespace;

/// The arguments of the child process.
#[derive(Debug, Clone, PartialEq, clap::Args)]
pub(crate) struct Child {
    /// The job, as JSON
    job: String,
    /// The file for its outcome
    outcome: PathBuf,
}

/// `command` is the hidden subcommand that runs this kind of job. The services inherit `environment`.
pub(super) async fn run_isolated<T: DeserializeOwned>(
    command: &str,
    job: &impl Serialize,
    environment: &[(&str, &str)],
    timeout: Duration,
) -> anyhow::Result<T> {
    let folder = sagamesh_testkit::scratch::dir("job")?;
    let file = folder.path().join("outcome.json");
    let mut program = namespace::isolated(command, &std::env::current_exe()?)?;
    for (name, value) in environment {
        program = program.env(name, value);
    }
    let child = ChildProcess::spawn(program.arg(command).arg(serde_json::to_string(job)?).arg(&file))?;
    let status = child.wait_exit(timeout).await?;
    ensure!(status.success(), "the measurement ended with {status}:\n{}", child.log_tail(80));
    Ok(serde_json::from_slice(&std::fs::read(&file)?)?)
}

impl Child {
    pub(super) async fn run<J: DeserializeOwned, T: Serialize>(
        &self,
        work: impl AsyncFnOnce(J) -> anyhow::Result<T>,
    ) -> anyhow::Result<()> {
        namespace::ensure_inside()?;
        let outcome = work(serde_json::from_str(&self.job)?).await?;
        std::fs::write(&self.outcome, serde_json::to_vec(&outcome)?).context("cannot write the outcome")
    }
}
