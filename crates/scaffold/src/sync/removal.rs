//! Finds and removes the files of services that are no longer in `mesh.toml`.
//!
//! Removal must be requested by name, because it drops released schemas and tuned consumers, and a service may be left out of
//! `mesh.toml` only temporarily.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cli_base::json::entries;
use cli_base::outcome::Failure;
use heck::ToSnakeCase;
use project::catalogue::FLOWS;
use project::nats::Users;
use project::permissions::{OPERATOR, bucket_owner};
use project::{FILE, Project};
use sagamesh_contracts::Flow;
use serde_json::{Map, Value, json};

use super::catalogue::{asyncapi_path, entry_path};
use super::plan::Plan;
use super::{helm, needs, roles, schemas};

/// The services that `mesh.toml` does not list and that still have generated files. A catalogue entry does not count: it
/// may be hand-written for a service that runs elsewhere.
pub(super) fn leftovers(plan: &Plan, project: &Project) -> anyhow::Result<Vec<String>> {
    let mut names = stems(&project.root.join(helm::FOLDER))?;
    names.extend(stems(&project.nats.join("consumers"))?);
    let mut found = Vec::new();
    for name in names.into_iter().filter(|name| project.service(name).is_err()) {
        let mut is_generated = helm::is_generated(plan, project, &name)?;
        for path in plan.files_below(&project.contracts.join("needs").join(&name))? {
            is_generated |= plan.json(&path)?.as_ref().is_some_and(needs::is_generated);
        }
        if is_generated {
            found.push(name);
        }
    }
    Ok(found)
}

/// Plans the removal of these services. Returns the remaining manual steps.
pub(super) fn plan(plan: &mut Plan, project: &Project, typed: &[String]) -> anyhow::Result<Vec<String>> {
    let respell = |name: &String| if envelope::is_token(name) { name.clone() } else { name.to_snake_case() };
    let names: BTreeSet<String> = typed.iter().map(respell).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let fields_before = schema_fields(plan, project)?;
    let mut notes = Vec::new();
    for name in &names {
        if project.service(name).is_ok() {
            return Err(Failure::usage(format!("{FILE} still lists `{name}`: delete [services.{name}] first")));
        }
        if plan.bytes(&consumer(project, name))?.is_some() {
            notes.push(format!(
                "a running mesh keeps the consumer {name}: delete it with `meshctl retire service {name}`"
            ));
        }
        let changes = plan.changes().len();
        if envelope::is_token(name) && name != OPERATOR && !entry_path(project, name).ends_with(FLOWS) {
            contracts(plan, project, name)?;
            deployment(plan, project, name)?;
        }
        if plan.changes().len() == changes {
            return Err(Failure::usage(format!("--remove {name}: {} has no files of such a service", project.name)));
        }
    }
    let unused = &fields_before - &schema_fields(plan, project)?;
    for field in personal(plan, project, &unused)? {
        notes.push(format!(
            "`{field}` is not masked any more: add it to personal.json while a stream holds events with it"
        ));
    }
    Ok(notes)
}

/// Removes a service's catalogue entry, AsyncAPI document, needs, schemas and roles, and the flows that its events start.
fn contracts(plan: &mut Plan, project: &Project, name: &str) -> anyhow::Result<()> {
    let is_own = |event: &str| event.split_once('.').is_some_and(|(domain, _)| domain == name);
    plan.remove(entry_path(project, name));
    plan.remove(asyncapi_path(project, name));
    roles::remove(plan, project, name)?;
    plan.files_below(&project.contracts.join("needs").join(name))?.into_iter().for_each(|path| plan.remove(path));
    for folder in listed(&project.contracts.join("schemas"))?.iter().filter(|path| path.is_dir()) {
        if let Some(event) = folder.file_name().and_then(|event| event.to_str()).filter(|event| is_own(event)) {
            schemas::discard(plan, project, event)?;
        }
    }
    for path in [project.contracts.join(FLOWS), project.contracts.join("catalogue").join(FLOWS)] {
        let mut flows: Vec<Flow> = plan.json(&path)?.unwrap_or_default();
        if flows.iter().any(|flow| is_own(&flow.entry)) {
            flows.retain(|flow| !is_own(&flow.entry));
            plan.set_json(path, &flows)?;
        }
    }
    // `asyncapi.json` is regenerated from the catalogue, so remove it only if no service remains.
    if plan.files_below(&project.contracts.join("catalogue"))?.iter().all(|path| path.ends_with(FLOWS)) {
        plan.remove(project.contracts.join("asyncapi.json"));
    }
    Ok(())
}

/// Removes a service's consumer, buckets, NATS user and generated Helm values.
fn deployment(plan: &mut Plan, project: &Project, name: &str) -> anyhow::Result<()> {
    plan.remove(consumer(project, name));
    let catalogued = stems(&project.contracts.join("catalogue"))?;
    let buckets = project.nats.join("buckets");
    for bucket in stems(&buckets)? {
        let services = project.service_names().chain(catalogued.iter().map(String::as_str)).chain([name]);
        if bucket_owner(&bucket, services) == Some(name) {
            plan.remove(buckets.join(format!("{bucket}.json")));
        }
    }
    let path = project.nats.join("users.json");
    if let Some(mut file) = plan.json::<Users>(&path)? {
        file.users.retain(|user| user.name != name);
        plan.set_json(path, &file)?;
    }
    if helm::is_generated(plan, project, name)? {
        plan.remove(helm::path(project, name));
    }
    Ok(())
}

/// Removes these names from `personal.json`. Returns those that it listed.
fn personal(plan: &mut Plan, project: &Project, unused: &BTreeSet<String>) -> anyhow::Result<Vec<String>> {
    let path = project.contracts.join("personal.json");
    let mut file: Map<String, Value> = plan.json(&path)?.unwrap_or_default();
    let listed = file.get("fields").and_then(|fields| serde_json::from_value::<Vec<String>>(fields.clone()).ok());
    let (removed, remaining): (Vec<_>, Vec<_>) = listed.into_iter().flatten().partition(|field| unused.contains(field));
    if !removed.is_empty() {
        file.insert("fields".to_owned(), json!(remaining));
        plan.set_json(path, &file)?;
    }
    Ok(removed)
}

/// The names of all fields, at any depth, of the events that the project publishes or consumes.
fn schema_fields(plan: &Plan, project: &Project) -> anyhow::Result<BTreeSet<String>> {
    let mut pending: Vec<Value> = Vec::new();
    for folder in ["schemas", "needs"] {
        for path in plan.files_below(&project.contracts.join(folder))? {
            pending.extend(plan.json::<Value>(&path)?);
        }
    }
    let mut fields = BTreeSet::new();
    while let Some(value) = pending.pop() {
        fields.extend(value["properties"].as_object().into_iter().flat_map(Map::keys).cloned());
        match value {
            Value::Object(object) => pending.extend(object.into_values()),
            Value::Array(items) => pending.extend(items),
            _ => {}
        }
    }
    Ok(fields)
}

fn consumer(project: &Project, service: &str) -> PathBuf {
    project.nats.join("consumers").join(format!("{service}.json"))
}

/// The names in a folder, without their extensions.
fn stems(folder: &Path) -> anyhow::Result<BTreeSet<String>> {
    Ok(listed(folder)?.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect())
}

fn listed(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if folder.is_dir() { entries(folder) } else { Ok(Vec::new()) }
}
