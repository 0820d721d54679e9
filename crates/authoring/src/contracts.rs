//! `contracts`: checks, documents and lists event contracts.
//!
//! It works from the files alone, in the layout of `events/README.md`, so contracts in another repository or language
//! get the same checks.

pub mod check;
mod docs;
mod list;
pub(crate) mod obstacles;
pub(crate) mod waiver;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cli_base::clock;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::declarations::{Contracts, Declarations, Sources};
use client::selection::Selection;
pub use docs::{FieldDoc, fields};
use project::Project;
pub use project::contracts::compatible;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use serde::Serialize;

use crate::graph::Finding;
use crate::versions;

/// The subcommands of `contracts` that read contracts.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// Check that released files are unchanged, changes are compatible, and samples and needs hold; exits 1 if not
    #[command(after_help = include_str!("contracts/help.txt"))]
    Check(Folders),
    /// Print a Markdown reference of every event: its publishers, subscribers and fields
    Docs(Docs),
    /// List the schemas, or print one
    Schemas(Schemas),
}

/// The folders to read contracts from.
#[derive(Debug, Clone, Args)]
pub struct Folders {
    /// A folder with schemas/, catalogue/ and needs/; repeat it for projects that consume each other's events [default:
    /// the project's contracts, else those installed in the running mesh]
    #[arg(long, value_name = "DIR")]
    dir: Vec<PathBuf>,
}

/// The arguments of `contracts docs`.
#[derive(Debug, Clone, Args)]
pub struct Docs {
    /// Print an AsyncAPI document instead of Markdown
    #[arg(long)]
    asyncapi: bool,
    #[command(flatten)]
    folders: Folders,
}

/// The arguments of `contracts schemas`.
#[derive(Debug, Clone, Args)]
pub struct Schemas {
    /// Print the newest schema of this event, <domain>.<event> or <domain>.<event>.v<major>
    #[arg(value_name = "EVENT")]
    event: Option<String>,
    /// Add new files to schemas/lock.json; existing entries do not change
    #[arg(long, conflicts_with = "event")]
    lock: bool,
    #[command(flatten)]
    folders: Folders,
}

/// The result of `contracts check`.
#[derive(Debug, Serialize)]
struct Report {
    ok: bool,
    #[serde(rename = "facts")]
    events: usize,
    services: usize,
    findings: Vec<Finding>,
}

/// Compares a project's contracts with the event types that are built into the calling program.
pub type CodeCheck = fn(&[ContractFolder]) -> anyhow::Result<Vec<Finding>>;

impl Verb {
    /// Runs the subcommand on the `--dir` folders, or else for the project or mesh that the command line selects.
    pub async fn run(self, selection: &Selection, check_code: CodeCheck, format: Format) -> anyhow::Result<Outcome> {
        let sources = match (self.named(selection.project_dir())?, &self) {
            (Some(named), _) => return self.run_on(named, None, check_code, format),
            (None, Self::Check(_)) => Sources::find_with_others(selection, true).await?,
            (None, _) => Sources::find(selection).await?,
        };
        self.run_on(sources.contracts()?, sources.project(), check_code, format)
    }

    /// Reads the contracts in the `--dir` folders, if any are given. A check that begins with the project's own folder takes
    /// the rest for other teams'.
    fn named(&self, project_dir: Option<&Path>) -> anyhow::Result<Option<Contracts>> {
        let (Self::Check(folders) | Self::Docs(Docs { folders, .. }) | Self::Schemas(Schemas { folders, .. })) = self;
        let mut own: Vec<ContractFiles> =
            folders.dir.iter().map(|path| ContractFiles::named(path)).collect::<Result<_, _>>()?;
        let Some(first) = folders.dir.first() else { return Ok(None) };
        let project = Project::find(project_dir).ok().flatten();
        let is_own = project.is_some_and(|project| project.contracts.canonicalize().ok() == first.canonicalize().ok());
        let others = if is_own && matches!(self, Self::Check(_)) { own.split_off(1) } else { Vec::new() };
        Ok(Some(Contracts { own, others }))
    }

    fn run_on(
        self,
        contracts: Contracts,
        project: Option<&Project>,
        check_code: CodeCheck,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let Contracts { own: files, others } = contracts;
        if let [ContractFiles { path, files, .. }] = files.as_slice()
            && files.is_empty()
        {
            return Err(Failure::usage(format!(
                "there are no contracts in {}: `meshctl sync` writes them",
                path.display()
            )));
        }
        let together = [&files[..], &others[..]].concat();
        let roles = Declarations::of(&together)?.roles;
        let read = |all: &[ContractFiles]| all.iter().map(ContractFolder::of).collect::<anyhow::Result<Vec<_>>>();
        let (own, others) = (read(&files)?, read(&others)?);
        match self {
            Self::Check(folders) => {
                let written = as_written(&files, &[&own[..], &others[..]].concat(), project)?;
                let unchecked = check::unchecked(own.iter().chain(&others));
                let mut findings = [check::among(&own, others, &roles), written, unchecked].concat();
                let versions = versions::of(&together)?;
                findings.extend(own.iter().flat_map(|folder| check::missed_versions(folder, &versions)));
                for files in &files {
                    let retired = files.retired()?;
                    findings.retain(|finding| finding.rule != "undeclared" || !retired.contains(&finding.subject));
                }
                if folders.dir.is_empty() {
                    findings.extend(check_code(&own)?);
                }
                let report = Report::new(&own, waiver::apply(findings, &files, clock::now())?);
                format.print(&report)?;
                return Ok(Outcome::from_answer(report.ok));
            }
            Self::Docs(Docs { asyncapi: true, .. }) => {
                let titles: Vec<&str> = files.iter().map(|files| files.title.as_str()).collect();
                Format::Json.print(&list::Document(docs::asyncapi(&titles.join(", "), &[own, others].concat())))?;
            }
            Self::Docs(_) => format.print(&docs::page(&[own, others].concat(), &roles))?,
            Self::Schemas(Schemas { lock: true, .. }) => return list::lock(&files, &own, format),
            Self::Schemas(schemas) => return list::run(&schemas, &[own, others].concat(), format),
        }
        Ok(Outcome::Yes)
    }
}

/// Checks the keys and names in `files`, whose contents are the first of `folders`.
fn as_written(
    files: &[ContractFiles],
    folders: &[ContractFolder],
    project: Option<&Project>,
) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (files, folder) in files.iter().zip(folders) {
        // Installed files may come from a newer build, which knows more keys.
        if files.path.is_dir() {
            findings.extend(check::references::schemas(files, folder));
            findings.extend(check::references::needs(files, folder));
        }
        findings.extend(check::references::personal(files, folders, &files.personal_fields()?, &[])?);
        findings.extend(check::references::unlisted(files, folder)?);
        if let Some(project) = project.filter(|project| project.contracts == files.path) {
            findings.extend(check::unsynced::check(project, &folder.catalogue)?);
        }
    }
    Ok(findings)
}

impl Report {
    fn new(folders: &[ContractFolder], findings: Vec<Finding>) -> Self {
        let events: BTreeSet<&str> = folders.iter().flat_map(ContractFolder::events).map(|(event, _)| event).collect();
        Self {
            ok: !findings.iter().any(Finding::is_error),
            events: events.len(),
            services: folders.iter().map(|folder| folder.catalogue.services.len()).sum(),
            findings,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.findings.iter().try_for_each(|finding| writeln!(f, "{finding}"))?;
        let wrong = self.findings.iter().filter(|finding| finding.is_error()).count();
        let verdict = if self.ok { "may be released".to_owned() } else { format!("{wrong} error(s)") };
        write!(f, "{} events of {} services: {verdict}", self.events, self.services)
    }
}

#[cfg(test)]
mod tests;
