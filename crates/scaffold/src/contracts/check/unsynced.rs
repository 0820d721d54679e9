//! Finds the services of a project that its catalogue lacks or misstates, and that the other checks would therefore pass over.

use std::collections::BTreeSet;

use envelope::EventType;
use project::catalogue::Catalogue;
use project::{FILE, Program, Project};
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sidecar::subscribers::Subscribers;

use crate::graph::Finding;

const RULE: &str = "unsynced";

/// Builds nothing, so only the check of the generated files notices a change to the code of a Rust service.
pub(crate) fn check(project: &Project, catalogue: &Catalogue) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let roles = project.roles()?;
    for service in &project.services {
        let name = &service.name;
        match (catalogue.services.iter().find(|entry| entry.service == *name), &service.subscribers) {
            (None, None) if matches!(service.program, Program::Command { .. }) => {
                let detail = format!("it is not checked: if it publishes or consumes, write catalogue/{name}.json");
                findings.push(Finding::warning(RULE, name, detail));
            }
            (None, _) => {
                let detail = format!("{FILE} lists it, and the catalogue does not: run `meshctl sync`");
                findings.push(Finding::error(RULE, name, detail));
            }
            (Some(entry), Some(file)) if !agree(&Subscribers::read(file, name)?, entry, catalogue, &roles) => {
                let detail = format!("{} differs from the catalogue: run `meshctl sync`", file.display());
                findings.push(Finding::error(RULE, name, detail));
            }
            (Some(_), _) => {}
        }
    }
    Ok(findings)
}

fn agree(declared: &Subscribers, entry: &ServiceEntry, catalogue: &Catalogue, roles: &Roles) -> bool {
    let same = |types: &[EventType], emits: &[String]| {
        types.iter().map(EventType::qualified_name).collect::<BTreeSet<_>>() == emits.iter().cloned().collect()
    };
    let has_subscribers = declared.subscribers.iter().all(|subscriber| {
        entry.reactions.iter().any(|reaction| {
            (&reaction.subscriber, &reaction.on) == (&subscriber.name, &subscriber.event.qualified_name())
                && reaction.majors == [subscriber.event.major]
                && (&reaction.lifts, reaction.at_most_per_key) == (&subscriber.older_majors, subscriber.at_most_per_key)
                && same(&subscriber.publishes, &reaction.emits)
        })
    });
    let has_publishers = declared
        .publishers
        .iter()
        .all(|(name, types)| entry.actions.iter().any(|action| action.name == *name && same(types, &action.emits)));
    has_subscribers
        && has_publishers
        && (declared.subscribers.len(), declared.publishers.len()) == (entry.reactions.len(), entry.actions.len())
        && declared.emitters().into_keys().all(|event| entry.events.iter().any(|known| known.event_type == *event))
        && declared.flows.iter().all(|flow| catalogue.flows.contains(flow))
        && declared.roles.marks() == roles.of_service(&entry.service).marks()
}
