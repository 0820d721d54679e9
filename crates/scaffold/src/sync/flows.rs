//! Generates `flows.json`, which may also hold hand-written flows.

use std::collections::BTreeMap;

use project::Project;
use project::catalogue::FLOWS;
use sagamesh_contracts::Flow;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::json;

use super::catalogue::keep_order;
use super::plan::Plan;

/// Lists the flows that each service declared, so that a deleted one is told from a hand-written one. It is a file of its own,
/// because released tools refuse a flow with an unknown field.
const LOCK: &str = "flows.lock.json";

type Lock = BTreeMap<String, Vec<String>>;

pub(super) fn plan(plan: &mut Plan, project: &Project, services: &[ServiceDescription]) -> anyhow::Result<()> {
    let mut flows: Vec<Flow> = Vec::new();
    for flow in services.iter().flat_map(|service| &service.flows) {
        anyhow::ensure!(
            flow.steps.iter().all(|step| !step.expect.is_empty()),
            "the flow `{}` has a deadline for no event: list its ends, and in Rust call `within` after `ends_with`",
            flow.name
        );
        match flows.iter().find(|other| other.name == flow.name) {
            Some(other) => anyhow::ensure!(other == flow, "two different flows are named `{}`: rename one", flow.name),
            None => flows.push(flow.clone()),
        }
    }
    let deleted = update_lock(plan, project, services)?;
    let path = project.contracts.join(FLOWS);
    let before: Vec<Flow> = plan.json(&path)?.unwrap_or_default();
    // A flow that was renamed in the code still has its entry event.
    let is_replaced = |old: &Flow| flows.iter().any(|new| new.name == old.name || new.entry == old.entry);
    let kept: Vec<Flow> =
        before.iter().filter(|old| !is_replaced(old) && !deleted.contains(&old.name)).cloned().collect();
    flows.extend(kept);
    keep_order(&mut flows, &before, |flow| flow.name.clone());
    // Compare the serialised forms, which have a step's timeout in whole seconds.
    if json!(flows) == json!(before) { Ok(()) } else { plan.set_json(path, &flows) }
}

/// Returns the flows that a service declared before, and none does now.
fn update_lock(plan: &mut Plan, project: &Project, services: &[ServiceDescription]) -> anyhow::Result<Vec<String>> {
    let path = project.contracts.join(LOCK);
    let written: Option<Lock> = plan.json(&path)?;
    let mut lock = written.clone().unwrap_or_default();
    for service in services {
        lock.insert(service.service.clone(), service.flows.iter().map(|flow| flow.name.clone()).collect());
    }
    // A service that is left out of `mesh.toml` keeps its flows for as long as its catalogue entry.
    let entries = plan.files_below(&project.contracts.join("catalogue"))?;
    lock.retain(|service, flows| {
        !flows.is_empty() && entries.iter().any(|path| path.ends_with(format!("{service}.json")))
    });
    if lock.is_empty() {
        plan.remove(path);
    } else {
        plan.set_json(path, &lock)?;
    }
    let before = written.into_iter().flat_map(Lock::into_values).flatten();
    Ok(before.filter(|name| lock.values().flatten().all(|declared| declared != name)).collect())
}
