//! Compares the shop's contract files with the event types that are built into this program.

use std::path::Path;

use authoring::graph::Finding;
use cli_base::json::{json_files, read_json};
use envelope::{DecodeError, EventType, RawMessage, Subject};
use events::EventDeclaration;
use project::contracts::folder::{ContractFolder, SampleFile};
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

/// One message of the hostile corpus.
#[derive(Deserialize)]
struct Hostile {
    subject: String,
    headers: Vec<(String, String)>,
    body: Option<String>,
    body_hex: Option<String>,
    verdict: String,
}

/// Checks that the schemas and generated files match the code, that the code reads old samples, and that each hostile
/// message gets its expected verdict.
///
/// # Errors
/// When a file cannot be read.
pub(crate) fn check(folder: &ContractFolder) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for declared in events::published() {
        findings.extend(fresh(folder, &declared));
    }
    for declared in events::all() {
        findings.extend(samples(folder, &declared));
    }
    findings.extend(hostile(&folder.path.join("hostile"))?);
    let generated =
        [("asyncapi.json", events::asyncapi::document()?), ("flows.json", serde_json::to_value(events::flow::all())?)];
    for (name, value) in generated {
        if read_json(&folder.path.join(name)).ok() != Some(value) {
            findings.push(Finding::error(
                "stale",
                name,
                "it is not what the code generates; `cargo xtask schemas` writes it",
            ));
        }
    }
    Ok(findings)
}

fn fresh(folder: &ContractFolder, declared: &EventDeclaration) -> Option<Finding> {
    let event_type = &declared.event_type;
    let newest = folder.newest(&event_type.qualified_name(), event_type.major);
    let same = newest.is_some_and(|file| file.revision == declared.revision && file.schema == declared.schema);
    let detail = "the newest schema is not the one of the code; `cargo xtask schemas` writes a new revision";
    (!same).then(|| Finding::error("stale", event_type.to_string(), detail))
}

/// Checks that the samples of every released major version can be read, and that those of the current version round-trip.
fn samples(folder: &ContractFolder, declared: &EventDeclaration) -> Vec<Finding> {
    let event = declared.event_type.qualified_name();
    let mut findings = Vec::new();
    for sample in folder.samples.iter().filter(|sample| sample.event == event) {
        match (declared.read)(&message(declared, sample)) {
            Err(error) => findings.push(Finding::error("sample-unread", &sample.name, error.to_string())),
            Ok(read) => {
                let today = sample.major == declared.event_type.major;
                if today && serde_json::from_slice::<Value>(&sample.body).ok() != Some(read) {
                    findings.push(Finding::error("sample-unread", &sample.name, "reading it loses something"));
                }
            }
        }
    }
    findings
}

/// Wraps a sample in a message, as a consumer would receive it.
fn message(declared: &EventDeclaration, sample: &SampleFile) -> RawMessage {
    let event_type = EventType { major: sample.major, ..declared.event_type.clone() };
    let id = Uuid::from_u128(1).to_string();
    let headers = [
        ("ce-specversion", "1.0".to_owned()),
        ("ce-id", id.clone()),
        ("ce-source", format!("urn:mesh:{}", event_type.domain)),
        ("ce-type", event_type.to_string()),
        ("ce-time", "2026-01-31T09:30:00.123Z".to_owned()),
        ("ce-subject", id.clone()),
        ("ce-datacontenttype", "application/json".to_owned()),
        ("content-type", "application/json".to_owned()),
        ("ce-dataschema", format!("urn:mesh:schema:{}:{}:1", event_type.qualified_name(), event_type.major)),
        ("ce-correlationid", id.clone()),
        ("ce-partitionkey", id.clone()),
        ("ce-sequence", format!("{:020}", 1)),
        ("ce-emitter", "contracts/check@0".to_owned()),
    ];
    RawMessage {
        // Samples have no subject. If none can be built, the reader reports the empty one.
        subject: Subject::new(&event_type, &id).map(|subject| subject.as_str().to_owned()).unwrap_or_default(),
        headers: headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        body: sample.body.clone(),
    }
}

fn hostile(corpus: &Path) -> anyhow::Result<Vec<Finding>> {
    let reader = events::declare::<events::OrderCancelled>();
    let mut findings = Vec::new();
    for path in json_files(corpus)? {
        let case: Hostile = read_json(&path)?;
        let body = match case.body {
            Some(text) => text.into_bytes(),
            None => hex::decode(case.body_hex.unwrap_or_default())?,
        };
        let read = (reader.read)(&RawMessage { subject: case.subject, headers: case.headers, body });
        let verdict = read.as_ref().map_or_else(DecodeError::reason, |_| "accepted");
        if verdict != case.verdict {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let detail = format!("the code says {verdict}, the corpus {}", case.verdict);
            findings.push(Finding::error("hostile", name, detail));
        }
    }
    Ok(findings)
}

/// Checks those of the folders that the types in this program come from.
pub(crate) fn check_sources(folders: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
    let sources = folders.iter().filter(|folder| is_source_of_code(folder));
    Ok(sources.map(check).collect::<anyhow::Result<Vec<_>>>()?.concat())
}

/// Whether the folder is `events/` of a checkout.
fn is_source_of_code(folder: &ContractFolder) -> bool {
    let has = |name| folder.catalogue.services.iter().any(|entry| entry.service == name);
    folder.path.join("hostile").is_dir() && events::catalogue::names().all(has)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contract_files_of_the_checkout_match_the_code() {
        let folder = ContractFolder::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events")).unwrap();
        assert!(is_source_of_code(&folder));
        assert_eq!(check(&folder).unwrap(), []);
    }
}
