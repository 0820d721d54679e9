//! Finds the errors of `meshctl check` that can still be corrected, because their files are not locked yet.

use cli_base::clock;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;

use super::check::{self, references};
use super::waiver;
use crate::graph::Finding;

/// The errors in the schemas and samples that are not locked, without the waived ones.
pub(crate) fn of(files: &ContractFiles, folder: &ContractFolder) -> anyhow::Result<Vec<Finding>> {
    let mut findings = [check::schemas(folder), references::schemas(files, folder)].concat();
    findings.retain(|finding| finding.is_error() && !["not-locked", "no-sample"].contains(&finding.rule));
    let mut findings = waiver::apply(findings, std::slice::from_ref(files), clock::now())?;
    for finding in &mut findings {
        // A finding about a whole major version is settled with its first revision.
        if let Some(first) = folder.schemas.iter().find(|file| file.type_name() == finding.subject) {
            finding.subject.clone_from(&first.name);
        }
    }
    let is_unlocked = |name: &str| folder.hashes.contains_key(name) && !folder.locked.contains_key(name);
    findings.retain(|finding| finding.is_error() && is_unlocked(&finding.subject));
    Ok(findings)
}
