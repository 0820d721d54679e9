//! Finds the edits of deployed subscribers that would lose events or repeat their effects. Does no I/O.
//!
//! `sync` refuses them too, but it compares with the last sync, and only the mesh knows which edits one deployment combines.

use std::fmt;

use cli_base::output::Escaped;
use client::declarations::Installed;
use project::nats::Declaration;
use protocol::nats::{DeclaredSubscriber, REPLACED, replaced};

use super::last_applied;
use crate::plan::Live;

/// A deployed subscriber that a declaration renames, or moves to another event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsafeEdit {
    /// Its service.
    pub service: String,
    /// Its deployed name.
    pub subscriber: String,
    /// The event that it consumes as deployed, `<domain>.<event>`.
    pub event: String,
    edit: Edit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Edit {
    RenamedTo(String),
    MovedTo(String),
}

/// Compares an owner's declaration with the subscribers that are deployed.
pub fn unsafe_edits(declaration: &Declaration, live: &Live, installed: &Installed) -> Vec<UnsafeEdit> {
    let mut found = Vec::new();
    for (service, config) in &declaration.consumers {
        let wanted = DeclaredSubscriber::all(config);
        let applied = last_applied(service, live, installed);
        let replaced = replaced(config);
        for (name, deployed) in live.consumers.get(service).map(DeclaredSubscriber::all).unwrap_or_default() {
            let successor =
                wanted.iter().find(|(name, new)| new.event == deployed.event && !applied.contains_key(*name));
            let edit = match (wanted.get(&name), successor) {
                (Some(edited), _) if edited.event != deployed.event => Edit::MovedTo(edited.event.clone()),
                (None, Some((successor, _))) if applied.contains_key(&name) && !replaced.contains(&name) => {
                    Edit::RenamedTo(successor.clone())
                }
                _ => continue,
            };
            found.push(UnsafeEdit { service: service.clone(), subscriber: name, event: deployed.event, edit });
        }
    }
    found
}

impl fmt::Display for UnsafeEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service;
        let name = Escaped(&self.subscriber);
        let event = Escaped(&self.event);
        match &self.edit {
            Edit::RenamedTo(new) => write!(
                f,
                "{service}/{name} gives way to {}, and both would handle {event} in a rollout or a rollback. If that is a \
                 rename, its work is done twice: keep the name {name} in the code. Otherwise list {name} under {REPLACED} in \
                 the consumer's metadata, as `meshctl sync --replace {service}/{name}` does",
                Escaped(new)
            ),
            Edit::MovedTo(new) => write!(
                f,
                "{service}/{name} moves from {event} to {}, whose events the old replicas would skip: give it a new name",
                Escaped(new)
            ),
        }
    }
}
