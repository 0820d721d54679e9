//! `doctor`: checks a running mesh and suggests fixes.

mod accounts;
mod certificates;
mod checks;
mod connections;
mod contracts;
mod dead_letters;
mod examine;
mod expected;
mod finding;
mod library;
mod omissions;
mod order;
mod replies;
mod retention;
mod route;
mod space;
mod subscribers;

use std::fmt;

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format};
use client::declarations::Submission;
use client::selection::Selection;
use deploy::Folders;
use serde::Serialize;

use finding::Finding;

/// The arguments of `doctor`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    folders: Folders,
    /// The NATS server's monitoring endpoint, e.g. http://nats:8222 [default: that of the `dev` run]
    #[arg(long, env = "MESH_NATS_MONITOR_URL", hide_env_values = true, value_name = "URL")]
    monitor_url: Option<String>,
    /// Have each service publish a probe event, and wait for it in the stream; without this, doctor changes nothing
    #[arg(long)]
    probe: bool,
}

/// The result of all checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Findings {
    /// Whether no check failed.
    healthy: bool,
    /// The checks, in the order in which they ran.
    checks: Vec<Check>,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Check {
    name: String,
    state: State,
    /// The observed state.
    detail: String,
    /// Every check that is not `ok` has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    finding: Option<Finding>,
    /// The suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// Passed.
    Ok,
    /// Works, but needs attention.
    Warning,
    /// Does not work, or will fail under a fault.
    Failed,
    /// Could not be checked.
    Skipped,
}

impl Doctor {
    /// Examines a mesh.
    ///
    /// # Errors
    /// When no mesh is selected, or `nats/` cannot be read. An unreachable mesh is reported as a finding.
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = selection.project()?;
        let submission = Submission::local(&self.folders.dir, project.as_ref())?;
        let target = selection.resolve()?;
        let mut running = target.dev.iter().flat_map(|dev| dev.services.keys());
        let is_one_of_several = project.is_some_and(|project| running.any(|name| project.service(name).is_err()));
        let local = expected::Local { submission, is_chosen: !self.folders.dir.is_empty(), is_one_of_several };
        let of_run = target.dev.as_ref().map(|dev| dev.nats.monitor_url.clone());
        let checks = examine::all(&target, local, self.monitor_url.or(of_run).as_deref(), self.probe).await?;
        debug_assert!(checks.iter().all(|check| check.finding.is_some() != (check.state == State::Ok)), "{checks:?}");
        let findings = Findings { healthy: checks.iter().all(|check| check.state != State::Failed), checks };
        format.print(&findings)?;
        Ok(Outcome::from_answer(findings.healthy))
    }
}

impl Check {
    fn ok(name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { name: name.into(), state: State::Ok, detail: detail.into(), finding: None, remedy: None }
    }

    fn skipped(finding: Finding, name: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { state: State::Skipped, finding: Some(finding), ..Self::ok(name, detail) }
    }

    fn warning(
        finding: Finding,
        name: impl Into<String>,
        detail: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { state: State::Warning, finding: Some(finding), ..Self::ok(name, detail) }.with_remedy(remedy)
    }

    fn failed(finding: Finding, name: impl Into<String>, detail: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { state: State::Failed, ..Self::warning(finding, name, detail, remedy) }
    }

    fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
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
