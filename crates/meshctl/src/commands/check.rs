//! `check`: gives one verdict on a project's generated files, its contracts and its deployment.

use std::fmt;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::selection::Selection;
use scaffold::contracts;
use scaffold::sync::{self, SyncFiles};
use serde::Serialize;

/// The arguments of `check`.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("check/help.txt"))]
pub(crate) struct Check {
    /// Check only these parts, separated by commas; each must then be possible [default: all that are possible]
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    /// Check the deployment of this service alone, as the chart `service` makes it
    #[arg(long, value_name = "SERVICE")]
    for_service: Option<String>,
    /// Check the contracts in this folder, which has schemas/, catalogue/ and needs/; repeat it for projects that consume
    /// each other's events
    #[arg(long, value_name = "DIR", conflicts_with_all = ["no_build", "for_service"])]
    dir: Vec<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Part {
    Generated,
    Contracts,
    Deployment,
}

/// A part is absent if it was not checked.
#[derive(Default, Serialize)]
struct Report {
    ok: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    generated: Option<sync::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    contracts: Option<contracts::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deployment: Option<deploy::Report>,
    unchecked: Vec<Unchecked>,
}

/// A part that could not be checked.
#[derive(Serialize)]
struct Unchecked {
    part: Part,
    why: &'static str,
}

impl Check {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = if self.dir.is_empty() { selection.project()? } else { None };
        let no_project = if self.dir.is_empty() {
            "there is no mesh.toml here or above; name the project with --project"
        } else {
            "--dir names only contracts"
        };
        let mut report = Report::default();
        if self.wants(Part::Generated) {
            match &project {
                Some(project) => report.generated = Some(SyncFiles::compare(project, self.no_build).await?),
                None => report.unchecked.push(self.leave_out(Part::Generated, no_project)?),
            }
        }
        if self.wants(Part::Contracts) {
            report.contracts = Some(if self.dir.is_empty() {
                contracts::Report::of_selection(selection).await?
            } else {
                contracts::Report::of_folders(&self.dir, selection)?
            });
        }
        if self.wants(Part::Deployment) {
            match &project {
                Some(project) if selection.names_a_server() => {
                    let target = selection.resolve()?;
                    report.deployment = Some(deploy::plan_deployment(&target, project, self.for_service).await?);
                }
                Some(_) => {
                    report.unchecked.push(self.leave_out(Part::Deployment, "no mesh is named; pass --nats-url")?);
                }
                None => report.unchecked.push(self.leave_out(Part::Deployment, no_project)?),
            }
        }
        report.ok = report.failed().is_empty();
        format.print(&report)?;
        Ok(Outcome::from_answer(report.ok))
    }

    fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    /// A part that the command line asks for is never left out, or a misconfigured job would pass.
    fn leave_out(&self, part: Part, why: &'static str) -> anyhow::Result<Unchecked> {
        if self.only.contains(&part) || (part == Part::Deployment && self.for_service.is_some()) {
            return Err(Failure::usage(format!("cannot check {part}: {why}")));
        }
        Ok(Unchecked { part, why })
    }
}

impl Report {
    fn failed(&self) -> Vec<Part> {
        let mut failed = Vec::new();
        if self.generated.as_ref().is_some_and(|files| !files.is_current()) {
            failed.push(Part::Generated);
        }
        if self.contracts.as_ref().is_some_and(|contracts| !contracts.ok) {
            failed.push(Part::Contracts);
        }
        if self.deployment.as_ref().is_some_and(deploy::Report::is_refused) {
            failed.push(Part::Deployment);
        }
        failed
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Generated => "the generated files",
            Self::Contracts => "the contracts",
            Self::Deployment => "the deployment",
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        section(f, Part::Generated, self.generated.as_ref())?;
        section(f, Part::Contracts, self.contracts.as_ref())?;
        section(f, Part::Deployment, self.deployment.as_ref())?;
        for Unchecked { part, why } in &self.unchecked {
            writeln!(f, "not checked: {part}, because {why}")?;
        }
        if self.ok {
            return f.write_str("passed");
        }
        let failed = Vec::from_iter(self.failed().iter().map(Part::to_string));
        write!(f, "failed: {}", failed.join(", "))
    }
}

fn section(f: &mut fmt::Formatter<'_>, part: Part, report: Option<&impl fmt::Display>) -> fmt::Result {
    let Some(report) = report else { return Ok(()) };
    writeln!(f, "== {part} ==\n{}\n", report.to_string().trim_end())
}
