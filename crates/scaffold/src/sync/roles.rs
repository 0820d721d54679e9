//! Generates `roles.json`, which may also hold the hand-written roles of services that do not describe themselves.

use std::path::Path;

use cli_base::names::advice;
use cli_base::outcome::Failure;
use project::Project;
use project::catalogue::{Catalogue, ROLES};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::{Map, Value};

use super::plan::Plan;
use crate::graph::check::marks;
use crate::graph::{Finding, Graph};

const KEYS: [&str; 4] = ["rests", "after_end", "offered", "routes"];

pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    entries: &[ServiceEntry],
) -> anyhow::Result<()> {
    let path = project.contracts.join(ROLES);
    let mut roles = read(plan, &path)?.unwrap_or_default();
    for service in services {
        roles.retain(|name| Roles::owner(name) != service.service);
        roles.merge(service.roles.clone());
    }
    let graph = Graph::new(&Catalogue { services: entries.to_vec(), flows: Vec::new() });
    if let Some(Finding { subject, detail, .. }) = marks::check(&graph, &roles).iter().find(|it| it.is_error()) {
        return Err(Failure::usage(format!("{subject}: {detail}")));
    }
    write(plan, &path, &roles)
}

/// Removes the marks and routes of a service.
pub(super) fn remove(plan: &mut Plan, project: &Project, service: &str) -> anyhow::Result<()> {
    let path = project.contracts.join(ROLES);
    let mut roles = read(plan, &path)?.unwrap_or_default();
    roles.retain(|name| Roles::owner(name) != service);
    write(plan, &path, &roles)
}

/// Other commands pass over an unknown key, which a newer release may have installed. Rewriting the file would lose it.
fn read(plan: &Plan, path: &Path) -> anyhow::Result<Option<Roles>> {
    let file: Map<String, Value> = plan.json(path)?.unwrap_or_default();
    if let Some(key) = file.keys().find(|key| !KEYS.contains(&key.as_str())) {
        return Err(Failure::usage(format!("{}: unknown key {key:?}: {}", path.display(), advice(key, KEYS))));
    }
    plan.json(path)
}

fn write(plan: &mut Plan, path: &Path, roles: &Roles) -> anyhow::Result<()> {
    if roles.is_empty() {
        plan.remove(path.to_owned());
        return Ok(());
    }
    plan.set_json(path.to_owned(), roles)
}
