//! Checks whether contracts may be released. Does no I/O.

mod house;
pub(crate) mod keywords;
pub(crate) mod references;
mod samples;
pub(crate) mod unsynced;

use std::collections::BTreeSet;

use cli_base::names::advice;
use project::catalogue::Catalogue;
use project::contracts::folder::{ContractFolder, SchemaFile};
use sagamesh_contracts::Roles;
use serde_json::Value;

use super::compatible::{absent, problems, unmet};
use crate::graph::{Finding, check as graph};
use crate::versions::{Status, Versions};

/// The field of a need that lists the headers which the consumer reads.
const HEADERS: &str = "x-headers";

/// Checks the folders together as if no event had a mark, and returns every finding.
pub fn all(folders: &[ContractFolder]) -> Vec<Finding> {
    with_roles(folders, &Roles::default())
}

fn with_roles(folders: &[ContractFolder], roles: &Roles) -> Vec<Finding> {
    let mut findings = Vec::new();
    for folder in folders.iter().filter(|folder| !folder.is_unchecked()) {
        findings.extend(house::with_undescribed_folded(schemas(folder)));
        findings.extend(declared(folder));
    }
    findings.extend(needed(folders));
    let together = Catalogue {
        services: folders.iter().flat_map(|folder| folder.catalogue.services.clone()).collect(),
        flows: folders.iter().flat_map(|folder| folder.catalogue.flows.clone()).collect(),
    };
    if !together.services.is_empty() {
        findings.extend(graph::with_roles(&together, roles));
    }
    findings
}

/// Checks the files below `schemas/`.
pub(crate) fn schemas(folder: &ContractFolder) -> Vec<Finding> {
    let house = folder.schemas.iter().flat_map(house::check).map(|(_, finding)| finding).collect();
    [released(folder), versions(folder), keys(folder), house, samples::check(folder)].concat()
}

/// The JSON Pointer of the place that a finding of [`schemas`] concerns, if it is one place in a schema.
pub(crate) fn pointer(folder: &ContractFolder, finding: &Finding) -> Option<String> {
    let file = folder.schemas.iter().find(|file| file.name == finding.subject)?;
    identity(file).into_iter().chain(house::check(file)).find(|(_, found)| found == finding).map(|(pointer, _)| pointer)
}

/// Checks `own` together with the mesh's other contracts. Findings that concern only the others are left to their owners.
pub(super) fn among(own: &[ContractFolder], mut others: Vec<ContractFolder>, roles: &Roles) -> Vec<Finding> {
    let is_own =
        |name: &str| own.iter().flat_map(|folder| &folder.catalogue.services).any(|entry| entry.service == name);
    others.iter_mut().for_each(|folder| folder.catalogue.services.retain(|entry| !is_own(&entry.service)));
    let entries = own.iter().chain(&others).flat_map(|folder| &folder.catalogue.services);
    let known: BTreeSet<String> = entries.map(|entry| entry.service.clone()).collect();
    for entry in others.iter_mut().flat_map(|folder| &mut folder.catalogue.services) {
        graph::assume_fed(entry, |service| !known.contains(service));
    }
    let mut their_roles = roles.clone();
    their_roles.retain(|name| !is_own(Roles::owner(name)));
    let mut findings = with_roles(&[own, &others].concat(), roles);
    // A subscriber of an event that `own` lacks concerns both teams. In a mesh, `streams plan` knows which of them came first.
    for folder in others.iter_mut().filter(|folder| folder.path.exists()) {
        folder.catalogue.services.iter_mut().for_each(|entry| graph::assume_fed(entry, is_own));
    }
    let theirs = with_roles(&others, &their_roles);
    findings.retain(|finding| !theirs.contains(finding));
    findings
}

/// Warns of subscribers that miss an older version of another team's event, which is no longer published but may be stored.
pub(super) fn missed_versions(folder: &ContractFolder, versions: &Versions) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (stored, _) in versions.iter().filter(|(_, version)| version.status == Status::Stored) {
        let event = stored.qualified_name();
        let major = stored.major;
        if folder.catalogue.event(&event).is_some() {
            continue;
        }
        let detail = format!(
            "it does not upcast version {major} of {event}, which is not retired: the events that the stream holds only in \
             that version become its dead letters"
        );
        for entry in &folder.catalogue.services {
            for reaction in entry.reactions.iter().filter(|reaction| reaction.on == event) {
                if reaction.majors.iter().all(|read| *read > major) && !reaction.lifts.contains(&major) {
                    let name = format!("{}/{}", entry.service, reaction.subscriber);
                    findings.push(Finding::warning("unlifted-major", name, &detail));
                }
            }
        }
    }
    findings
}

/// Lists the deployed services whose fields cannot be checked.
pub(super) fn unchecked<'a>(folders: impl Iterator<Item = &'a ContractFolder>) -> Vec<Finding> {
    let detail = "it was deployed without its schemas and needs: run `meshctl sync` in its project, and deploy it";
    let entries = folders.filter(|folder| folder.is_unchecked()).flat_map(|folder| &folder.catalogue.services);
    entries.map(|entry| Finding::warning("unchecked", &entry.service, detail)).collect()
}

/// Checks that released files are unchanged.
pub(crate) fn released(folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, hash) in &folder.locked {
        match folder.hashes.get(name) {
            None => findings.push(Finding::error("released-removed", name, "this released file was removed")),
            Some(now) if now != hash => {
                findings.push(Finding::error("released-edited", name, "this released file was edited"));
            }
            Some(_) => {}
        }
    }
    for name in folder.hashes.keys().filter(|name| !folder.locked.contains_key(*name)) {
        let detail = "it is not in lock.json; `meshctl contracts schemas --lock` adds it";
        findings.push(Finding::error("not-locked", name, detail));
    }
    for name in &folder.strays {
        let detail = "it is neither v<major>/r<revision>.schema.json nor v<major>/samples/<name>.json of an event";
        findings.push(Finding::error("misplaced", name, detail));
    }
    findings
}

/// Checks that revisions are numbered without gaps, identify themselves correctly, and are compatible.
fn versions(folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (event, major) in folder.events() {
        let revisions = folder.revisions(event, major);
        for (expected, file) in (1..).zip(&revisions) {
            if file.revision != expected {
                let detail = format!("revision {expected} is missing before it");
                findings.push(Finding::error("revision-gap", &file.name, detail));
                break;
            }
        }
        findings.extend(revisions.iter().flat_map(|file| identity(file)).map(|(_, finding)| finding));
        let Some((newest, earlier)) = revisions.split_last() else { continue };
        for file in earlier {
            for problem in problems(&file.schema, &newest.schema) {
                let detail = format!("{problem} since revision {}; that needs a new major version", file.revision);
                findings.push(Finding::error("incompatible", &newest.name, detail));
            }
        }
    }
    findings
}

/// Checks that all major versions of an event have the same key, so that a consumer of two versions still gets per-key order.
fn keys(folder: &ContractFolder) -> Vec<Finding> {
    let newest: Vec<&SchemaFile> =
        folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major)).collect();
    let mut findings = Vec::new();
    for (older, newer) in newest.iter().zip(newest.iter().skip(1)).filter(|(older, newer)| older.event == newer.event) {
        let before = &older.schema["x-event"]["key"];
        let now = &newer.schema["x-event"]["key"];
        if before != now {
            let detail = format!(
                "its key is {now}, that of v{} is {before}: a consumer of both sees two orders; keep the key, or make it \
                 another event",
                older.major
            );
            findings.push(Finding::error("key-moved", newer.type_name(), detail));
        }
    }
    findings
}

/// Checks that a schema agrees with its path. Each finding comes with its JSON Pointer.
fn identity(file: &SchemaFile) -> Vec<(String, Finding)> {
    let id = format!("urn:mesh:schema:{}:{}:{}", file.event, file.major, file.revision);
    let event_type = file.type_name();
    let publisher = file.event.split('.').next().unwrap_or_default();
    let mut findings = Vec::new();
    let mut add = |name: &str, detail| {
        findings.push((format!("/{}", name.replace('.', "/")), Finding::error("identity", &file.name, detail)));
    };
    for (name, found, expected) in [
        ("$id", &file.schema["$id"], id.as_str()),
        ("x-event.type", &file.schema["x-event"]["type"], event_type.as_str()),
        ("x-event.publisher", &file.schema["x-event"]["publisher"], publisher),
    ] {
        if found != expected {
            let found = if found.is_null() { "missing".to_owned() } else { found.to_string() };
            add(name, format!("{name} is {found}: set it to {expected:?}"));
        }
    }
    let required = || file.schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match file.schema["x-event"]["key"].as_str() {
        None => {
            add(
                "x-event.key",
                "x-event.key is missing: name the required field by which events are ordered".to_owned(),
            );
        }
        Some(key) if required().all(|name| name != key) => {
            let advice = advice(key, required());
            add(
                "x-event.key",
                format!("the key {key:?} is not a required field, so events cannot be ordered by it: {advice}"),
            );
        }
        Some(_) => {}
    }
    findings
}

/// Checks that the catalogue declares exactly the events that have schemas, at their newest revisions.
fn declared(folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut named = BTreeSet::new();
    for event in folder.catalogue.services.iter().flat_map(|entry| &entry.events) {
        let name = event.event_type.qualified_name();
        let major = event.event_type.major;
        match folder.newest(&name, major) {
            None => findings.push(Finding::error(
                "no-schema",
                event.event_type.to_string(),
                "it is declared, and has no schema",
            )),
            Some(newest) if newest.revision != event.revision => {
                let detail =
                    format!("the catalogue says revision {}, the newest is {}", event.revision, newest.revision);
                findings.push(Finding::error("revision", event.event_type.to_string(), detail));
            }
            Some(_) => {}
        }
        named.insert((name, major));
    }
    if !folder.catalogue.services.is_empty() {
        let newest =
            |event: &str, major: u16| folder.events().iter().all(|(other, later)| *other != event || *later <= major);
        for (event, major) in folder.events() {
            if newest(event, major) && !named.contains(&(event.to_owned(), major)) {
                let subject = format!("{event}.v{major}");
                findings.push(Finding::error("undeclared", subject, "it has a schema, and no service declares it"));
            }
        }
    }
    findings
}

/// Checks that the fields which consumers read are guaranteed by the publisher and present in every sample.
fn needed(folders: &[ContractFolder]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for folder in folders {
        for (service, event_type, need) in &folder.needs {
            let subject = format!("{service} of {event_type}");
            let parsed =
                event_type.rsplit_once(".v").and_then(|(event, major)| Some((event, major.parse::<u16>().ok()?)));
            let Some((event, major)) = parsed else {
                findings.push(Finding::error("need", &subject, "it is not of the form <domain>.<event>.v<major>"));
                continue;
            };
            if folders.iter().any(|other| other.is_unchecked() && other.catalogue.event(event).is_some()) {
                continue;
            }
            let publisher = folders.iter().find_map(|other| other.newest(event, major).map(|schema| (other, schema)));
            let Some((publisher, schema)) = publisher else {
                let detail = "the schema is not in any of these folders: run `meshctl contracts pull`, or name its folder with --dir as well, or the mesh that has it";
                findings.push(Finding::error("need", &subject, detail));
                continue;
            };
            findings.extend(
                unmet("body", need, &schema.schema).into_iter().map(|why| Finding::error("need", &subject, why)),
            );
            findings.extend(absent(need, &schema.schema).into_iter().map(|path| {
                Finding::warning("need", &subject, format!("{path} is read, and its publisher does not have it yet"))
            }));
            findings.extend(samples::satisfy(publisher, event, major, need, &subject));
            findings.extend(headers(need, &subject));
        }
        findings.extend(unstated(folder));
    }
    findings
}

/// Checks that a consumer relies only on headers that every event carries.
fn headers(need: &Value, subject: &str) -> Vec<Finding> {
    let always = sagamesh_contracts::asyncapi::required_headers();
    let read = need[HEADERS].as_array().into_iter().flatten().filter_map(Value::as_str);
    read.filter(|header| !always.contains(header))
        .map(|header| {
            Finding::error("need", subject, format!("it relies on the header {header}, which not every event carries"))
        })
        .collect()
}

/// Warns about reactions that do not declare which fields they read.
fn unstated(folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    for entry in &folder.catalogue.services {
        for reaction in &entry.reactions {
            for major in &reaction.majors {
                let event_type = format!("{}.v{major}", reaction.on);
                if !entry.needs.contains_key(&event_type) {
                    let subject = format!("{}/{}", entry.service, reaction.subscriber);
                    let detail = format!("it does not declare under `needs` which fields it reads of {event_type}");
                    findings.push(Finding::warning("need-unstated", subject, detail));
                }
            }
        }
    }
    findings
}
