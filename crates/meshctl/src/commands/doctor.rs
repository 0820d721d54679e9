//! `doctor`: what is wrong with a mesh, and what to do about it.

mod checks;
mod examine;
mod expected;
mod finding;
mod replies;
mod route;

use std::fmt;

use clap::Args;
use serde::Serialize;

use crate::base::outcome::Outcome;
use crate::base::output::{Escaped, Format};
use crate::client::selection::Selection;
use crate::commands::streams::Folders;
use crate::declarations::Submission;

pub use finding::Finding;

/// What to compare with, and where else to look.
#[derive(Debug, Clone, Args)]
pub struct Doctor {
    #[command(flatten)]
    folders: Folders,
    /// The monitoring endpoint of the NATS server, e.g. http://nats:8222; a run of `dev` names its own
    #[arg(long, env = "MESH_NATS_MONITOR_URL", hide_env_values = true, value_name = "URL")]
    monitor_url: Option<String>,
    /// Has each service commit a fact that nobody reacts to, and waits for it in the stream; without it, looking changes nothing
    #[arg(long)]
    probe: bool,
}

/// The result of all checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Findings {
    /// Whether no check failed.
    pub healthy: bool,
    /// One after the other.
    pub checks: Vec<Check>,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What was looked at.
    pub name: String,
    /// How it is.
    pub state: State,
    /// What was seen.
    pub detail: String,
    /// What is wrong, as `docs/errors.md` calls it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<Finding>,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

/// How it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// As it should be.
    Ok,
    /// Works, and is worth a look.
    Warning,
    /// Does not work, or will not when it matters.
    Failed,
    /// Could not be looked at.
    Skipped,
}

impl Doctor {
    /// Examines a mesh.
    ///
    /// # Errors
    /// When no mesh is named, or `nats/` cannot be read. A mesh that does not answer is a finding.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let submission = Submission::local(&self.folders.dir, selection.project()?.as_ref())?;
        let local = expected::Local { submission, is_chosen: !self.folders.dir.is_empty() };
        let target = selection.resolve()?;
        let of_run = target.dev.as_ref().map(|dev| dev.nats.monitor_url.clone());
        let checks = examine::all(&target, local, self.monitor_url.or(of_run).as_deref(), self.probe).await?;
        let findings = Findings { healthy: checks.iter().all(|check| check.state != State::Failed), checks };
        format.print(&findings)?;
        Ok(Outcome::from_answer(findings.healthy))
    }
}

impl Check {
    fn ok(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { name: name.into(), state: State::Ok, detail: detail.into(), finding: None, remedy: None }
    }

    fn bad(
        finding: Finding,
        state: State,
        name: impl Into<String>,
        detail: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let (finding, remedy) = (Some(finding), Some(remedy.into()));
        Self { name: name.into(), state, detail: detail.into(), finding, remedy }
    }

    fn failed(finding: Finding, name: impl Into<String>, detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::bad(finding, State::Failed, name, detail, remedy)
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.checks.iter().try_for_each(|check| writeln!(f, "{check}"))?;
        let failed = self.checks.iter().filter(|check| check.state == State::Failed).count();
        match failed {
            0 => f.write_str("no check failed"),
            1 => f.write_str("1 check failed"),
            more => write!(f, "{more} checks failed"),
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self.state {
            State::Ok => "ok",
            State::Warning => "warning",
            State::Failed => "FAILED",
            State::Skipped => "skipped",
        };
        write!(f, "{word:<8} {}: {}", self.name, Escaped(&self.detail))?;
        self.remedy.iter().try_for_each(|remedy| write!(f, "\n         remedy: {remedy}"))
    }
}

#[cfg(test)]
mod tests;
