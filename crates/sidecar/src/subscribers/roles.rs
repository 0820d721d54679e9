//! The table `[roles]` of `subscribers.toml`: the marks of the service's events, and the routes of its publishers.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use cli_base::toml_file::Located;
use envelope::EventType;
use sagamesh_contracts::Roles;
use serde::Deserialize;
use toml::Spanned;

use super::{File, library, older_majors, own_event, own_events};

/// An event that an operator may publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offered {
    /// The type that is published.
    pub event: EventType,
    /// The field of the body that holds its key.
    pub key: String,
    /// The revision of the schema with which it is published.
    pub revision: u16,
    /// The dual-published versions, which only the program can make.
    pub older_majors: Vec<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RolesTable {
    rests: Vec<Spanned<String>>,
    after_end: Vec<Spanned<String>>,
    offered: Vec<OfferedTable>,
    /// By the name of their publisher.
    routes: BTreeMap<Spanned<String>, Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a table such as { event = \"trips.cancel_requested.v1\", key = \"trip_id\" }"
)]
struct OfferedTable {
    event: Spanned<String>,
    key: String,
    revision: Option<NonZeroU16>,
    #[serde(default)]
    older_majors: Vec<Spanned<u16>>,
}

pub(super) fn offered(file: &File, service: &str) -> Result<Vec<Offered>, Located> {
    let mut all: Vec<Offered> = Vec::new();
    for table in &file.roles.offered {
        let event = own_event(&table.event, service)?;
        if all.iter().any(|other| other.event.same_event(&event)) {
            let problem = format!("{} is offered twice: keep its newest version", event.qualified_name());
            return Err((table.event.span(), problem));
        }
        all.push(Offered {
            older_majors: older_majors(&table.older_majors, &event)?,
            event,
            key: table.key.clone(),
            revision: table.revision.map_or(1, NonZeroU16::get),
        });
    }
    Ok(all)
}

/// The marks, and the routes of operations and publishers.
pub(super) fn roles(file: &File, offered: &[Offered], service: &str) -> Result<Roles, Located> {
    let names = |listed: &[Spanned<String>]| -> Result<BTreeSet<String>, Located> {
        Ok(own_events(listed, service)?.iter().map(EventType::qualified_name).collect())
    };
    let mut roles = Roles::default();
    roles.rests = names(&file.roles.rests)?;
    roles.after_end = names(&file.roles.after_end)?;
    roles.offered = offered.iter().map(|offered| offered.event.qualified_name()).collect();
    for (name, operation) in &file.operations {
        roles.set_route(service, name.get_ref(), operation.route.get_ref());
    }
    for (name, route) in &file.roles.routes {
        library::check_publisher(file, name)?;
        library::check_route(route)?;
        roles.set_route(service, name.get_ref(), route.get_ref());
    }
    Ok(roles)
}

impl Offered {
    /// Every version in which it is published, the oldest first.
    pub(super) fn types(&self) -> impl Iterator<Item = EventType> {
        let majors = self.older_majors.iter().chain([&self.event.major]);
        majors.map(|major| EventType { major: *major, ..self.event.clone() })
    }
}
