//! Refuses names in `subscribers.toml` and `personal.json` that refer to nothing in the project.

use std::collections::BTreeSet;

use cli_base::clock;
use cli_base::names::advice;
use cli_base::outcome::Failure;
use envelope::EventType;
use project::contracts::files::PERSONAL;
use project::contracts::folder::ContractFolder;
use project::{Project, Service};
use sagamesh_contracts::Step;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::description::ServiceDescription;
use sidecar::subscribers::Subscribers;

use super::plan::Plan;
use crate::contracts::check::references;
use crate::contracts::waiver;

/// Returns warnings about the names that cannot be checked here.
pub(super) fn check(
    plan: &Plan,
    project: &Project,
    services: &[ServiceDescription],
    entries: &[ServiceEntry],
) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for entry in entries {
        let Ok(Service { subscribers: Some(file), describe, .. }) = project.service(&entry.service) else { continue };
        let declared = plan.subscribers(file, &entry.service)?;
        let at = |name: &str| match describe {
            Some(_) => format!("the code of {}", entry.service),
            None => format!("{}:{}", file.display(), line_of(&declared.text, name)),
        };
        let is_described = |domain: &str| services.iter().any(|service| service.service == domain);
        if let Some((name, problem)) = mistake(&declared, entries, is_described) {
            return Err(Failure::usage(format!("{}: {problem}", at(&name))));
        }
        for name in declared.subscribers.iter().map(|subscriber| subscriber.event.to_string()) {
            if !entry.needs.contains_key(&name) {
                let advice = "if another project publishes it, run `meshctl contracts pull`";
                warnings.push(format!("warning: {}: this project has no schema of {name}: {advice}", at(&name)));
            }
        }
    }
    Ok(warnings)
}

/// The first name that refers to nothing, and the message. Only the events of a described service are all known.
fn mistake(
    declared: &Subscribers,
    entries: &[ServiceEntry],
    is_described: impl Fn(&str) -> bool,
) -> Option<(String, String)> {
    // Rust code that lists no event may predate `publishes![]`.
    let publishers = entries.iter().filter(|entry| is_described(&entry.service) && !entry.events.is_empty());
    let types = || publishers.clone().flat_map(|entry| &entry.events).map(|event| &event.event_type);
    let unknown = |name: &String, known: &BTreeSet<String>| {
        let prefix = format!("{}.", name.split('.').next()?);
        let of_domain = || known.iter().map(String::as_str).filter(|known| known.starts_with(&prefix));
        let is_unknown = of_domain().next().is_some() && !known.contains(name);
        is_unknown.then(|| (name.clone(), format!("there is no event `{name}`: {}", advice(name, of_domain()))))
    };
    let versions = types().map(ToString::to_string).collect();
    let events = types().map(EventType::qualified_name).collect();
    let steps = || declared.flows.iter().flat_map(|flow| &flow.steps);
    let ends = declared.flows.iter().flat_map(|flow| std::iter::once(&flow.entry).chain(&flow.terminal));
    let of_steps = steps().flat_map(|step| std::iter::once(&step.after).chain(&step.given).chain(&step.expect));
    let wrong_owner = |step: &Step| {
        let domains: BTreeSet<&str> = step.expect.iter().filter_map(|event| event.split('.').next()).collect();
        let problem =
            || format!("`{}` publishes no event of this step: {}", step.owner, advice(&step.owner, domains.clone()));
        (!domains.contains(step.owner.as_str())).then(|| (step.owner.clone(), problem()))
    };
    (declared.subscribers.iter().find_map(|subscriber| unknown(&subscriber.event.to_string(), &versions)))
        .or_else(|| ends.chain(of_steps).find_map(|name| unknown(name, &events)))
        .or_else(|| steps().find_map(wrong_owner))
}

/// The first line of a TOML text that has `name` as a string.
fn line_of(text: &str, name: &str) -> usize {
    let quoted = [format!("\"{name}\""), format!("'{name}'")];
    let has_it = |line: &str| !line.trim_start().starts_with('#') && quoted.iter().any(|it| line.contains(it.as_str()));
    1 + text.lines().position(has_it).unwrap_or_default()
}

pub(super) fn check_personal(plan: &Plan, project: &Project, services: &[ServiceDescription]) -> anyhow::Result<()> {
    let mut files = plan.contracts(project)?;
    // The lines are those of the file that the user has, not of the one that is planned.
    let path = project.contracts.join(PERSONAL);
    let planned = files.personal_fields()?;
    files.files.extend(std::fs::read(&path).ok().map(|bytes| (PERSONAL.to_owned(), bytes)));
    let of_code: Vec<&String> = services.iter().flat_map(|service| &service.personal).collect();
    let findings = references::personal(&files, &[ContractFolder::of(&files)?], &planned, &of_code)?;
    let findings = waiver::apply(findings, &[files], clock::now())?;
    let error = findings.iter().find(|finding| finding.is_error() && finding.subject == PERSONAL);
    error.map_or(Ok(()), |error| Err(Failure::usage(format!("{}: {}", path.display(), error.detail))))
}
