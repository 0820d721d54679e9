//! Runs every check of the contracts and their graph, for `meshctl check`.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use cli_base::clock;
use client::declarations::{Contracts, Declarations, Sources};
use client::selection::Selection;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use serde::Serialize;

use super::{check, folders, named, require_some, waiver};
use crate::graph::Finding;
use crate::versions;

/// The findings about some contracts.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether no finding is an error.
    pub ok: bool,
    #[serde(rename = "facts")]
    events: usize,
    services: usize,
    findings: Vec<Finding>,
}

impl Report {
    /// Checks the project, together with the other teams' contracts. Outside a project, checks those of the mesh.
    pub async fn of_selection(selection: &Selection) -> anyhow::Result<Self> {
        let project = selection.project()?;
        let mut contracts = Sources::find_with_others(selection, true).await?.contracts()?;
        // The project is checked also against a mesh in which nothing concerns it yet.
        if let Some(project) = &project
            && contracts.own.iter().all(|files| files.path != project.contracts)
        {
            contracts = Sources::local(Some(project.clone())).contracts()?;
        }
        Self::of(&contracts, project.as_ref())
    }

    /// Checks these folders together. If the first is the project's own, the rest are taken for other teams'.
    pub fn of_folders(paths: &[PathBuf], selection: &Selection) -> anyhow::Result<Self> {
        let mut own = named(paths)?;
        let project = Project::find(selection.project_dir()).ok().flatten();
        let begins_with_own = project
            .zip(paths.first())
            .is_some_and(|(project, first)| project.contracts.canonicalize().ok() == first.canonicalize().ok());
        let others = if begins_with_own { own.split_off(1) } else { Vec::new() };
        Self::of(&Contracts { own, others }, None)
    }

    fn of(contracts: &Contracts, project: Option<&Project>) -> anyhow::Result<Self> {
        let files = &contracts.own;
        require_some(files)?;
        let together = [&files[..], &contracts.others[..]].concat();
        let roles = Declarations::of(&together)?.roles;
        let own = folders(files)?;
        let others = folders(&contracts.others)?;
        let written = as_written(files, &[&own[..], &others[..]].concat(), project)?;
        let unchecked = check::unchecked(own.iter().chain(&others));
        let mut findings = [check::among(&own, others, &roles), written, unchecked].concat();
        let versions = versions::of(&together)?;
        findings.extend(own.iter().flat_map(|folder| check::missed_versions(folder, &versions)));
        for files in files {
            let retired = files.retired()?;
            findings.retain(|finding| finding.rule != "undeclared" || !retired.contains(&finding.subject));
        }
        Ok(Self::new(&own, waiver::apply(findings, files, clock::now())?))
    }

    pub(super) fn new(folders: &[ContractFolder], findings: Vec<Finding>) -> Self {
        let events: BTreeSet<&str> = folders.iter().flat_map(ContractFolder::events).map(|(event, _)| event).collect();
        Self {
            ok: !findings.iter().any(Finding::is_error),
            events: events.len(),
            services: folders.iter().map(|folder| folder.catalogue.services.len()).sum(),
            findings,
        }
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

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.findings.iter().try_for_each(|finding| writeln!(f, "{finding}"))?;
        let wrong = self.findings.iter().filter(|finding| finding.is_error()).count();
        let verdict = if self.ok { "may be released".to_owned() } else { format!("{wrong} error(s)") };
        write!(f, "{} events of {} services: {verdict}", self.events, self.services)
    }
}
