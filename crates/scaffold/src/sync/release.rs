//! Refuses to lock a hand-written schema that cannot be released, and to accept an edit of a locked file.

use std::collections::BTreeSet;

use cli_base::clock;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::{ContractFolder, Place, SchemaFile, place};
use sagamesh_contracts::description::ServiceDescription;

use super::plan::Plan;
use super::{sample, schemas};
use crate::contracts::check::{self, references};
use crate::contracts::waiver;
use crate::graph::Finding;

/// Applies the rules of `meshctl check` to the events of the services that have a hand-written `subscribers.toml`.
pub(super) fn check_hand_written(
    plan: &Plan,
    project: &Project,
    services: &[ServiceDescription],
) -> anyhow::Result<()> {
    let events = services.iter().filter(|service| schemas::is_hand_written(project, &service.service));
    let events: Vec<_> = events.flat_map(|service| &service.events).map(|event| &event.entry).collect();
    if events.is_empty() {
        return Ok(());
    }
    let (files, folder) = plan.schemas(project)?;
    let mut findings = references::schemas(&files, &folder);
    for mut finding in check::schemas(&folder).into_iter().filter(|finding| can_be_corrected(&folder, finding)) {
        if let Some(pointer) = check::pointer(&folder, &finding) {
            finding.detail = files.at(&format!("schemas/{}", finding.subject), &pointer, &finding.detail);
        }
        findings.push(finding);
    }
    for entry in events.iter().filter(|entry| entry.outcome.is_empty()) {
        let name = schemas::file(&entry.event_type, entry.revision);
        let is_missing = |file: &SchemaFile| file.name == name && file.schema["x-event"].get("outcome").is_none();
        if folder.schemas.iter().any(is_missing) {
            let problem = r#"x-event needs an `outcome`, such as ["note"]"#;
            findings.push(Finding::error("identity", &name, files.at(&format!("schemas/{name}"), "/x-event", problem)));
        }
    }
    findings.retain(|finding| {
        let mut types = events.iter().map(|entry| &entry.event_type);
        types.any(|it| finding.subject == it.to_string() || finding.subject.starts_with(&(schemas::folder(it) + "/")))
    });
    refuse(project, files, findings)
}

/// Checks that the locked files of every service are unchanged.
pub(super) fn check_unchanged(plan: &Plan, project: &Project) -> anyhow::Result<()> {
    let (files, folder) = plan.schemas(project)?;
    let mut findings = check::released(&folder);
    findings.retain(|finding| finding.rule.starts_with("released-"));
    refuse(project, files, findings)
}

/// False for what `sync` is about to correct itself, and for the contents of released files.
fn can_be_corrected(folder: &ContractFolder, finding: &Finding) -> bool {
    match finding.rule {
        "released-edited" | "released-removed" => true,
        "not-locked" | "no-sample" => false,
        "sample-invalid" if finding.subject.ends_with(&format!("/{}", sample::FIRST)) => false,
        "key-moved" => {
            let mut files = folder.schemas.iter().filter(|file| !folder.locked.contains_key(&file.name));
            files.any(|file| file.revision == 1 && file.type_name() == finding.subject)
        }
        _ => !folder.locked.contains_key(&finding.subject),
    }
}

fn refuse(project: &Project, files: ContractFiles, findings: Vec<Finding>) -> anyhow::Result<()> {
    if findings.is_empty() {
        return Ok(());
    }
    let subjects: Vec<String> = findings.iter().map(|finding| finding.subject.clone()).collect();
    let root = project.contracts.join("schemas");
    let lock = ContractFolder::of(&files)?.locked;
    let mut findings = waiver::apply(findings, &[files], clock::now())?;
    findings.retain(|finding| finding.is_error() && subjects.contains(&finding.subject));
    let mut lines: Vec<String> = Vec::new();
    let mut remedies = BTreeSet::new();
    for finding in &findings {
        let file =
            if finding.subject.contains('/') { root.join(&finding.subject) } else { finding.subject.clone().into() };
        lines.push(format!("  {}: {} ({})", file.display(), finding.detail, finding.rule));
        remedies.extend(remedy(project, finding, lock.contains_key(&finding.subject)));
    }
    lines.extend(remedies);
    anyhow::ensure!(
        findings.is_empty(),
        "nothing was written, because these files cannot be released:\n{}",
        lines.join("\n")
    );
    Ok(())
}

/// The way out for a file that cannot simply be corrected in place.
fn remedy(project: &Project, finding: &Finding, is_locked: bool) -> Option<String> {
    let (event, major, revision) = match place(&finding.subject)? {
        Place::Schema(event, major, revision) => (event, major, Some(revision)),
        Place::Sample(event, major) => (event, major, None),
    };
    let next_major = format!("{event}/v{}/r1.schema.json", u32::from(major) + 1);
    let redraft = format!("`meshctl sync --redraft {event}`");
    let is_hand_written = schemas::is_hand_written(project, event);
    match revision {
        Some(_) if finding.rule == "incompatible" => Some(format!(
            "Move a breaking change to {next_major}, and publish that version. If the event was never deployed, make it in \
             r1.schema.json, delete the later revisions, and run {redraft}."
        )),
        _ if !is_locked => None,
        Some(revision) if is_hand_written && finding.rule != "released-removed" => Some(format!(
            "Leave {} as it was released. Write a compatible change as r{}.schema.json, and a breaking one as {next_major}. If \
             the event was never deployed, edit the file and run {redraft}.",
            finding.subject,
            u32::from(revision) + 1
        )),
        _ => Some(format!("Restore the released files of {event}. If it was never deployed, run {redraft}.")),
    }
}
