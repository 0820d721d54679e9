//! The event catalogue: what each service publishes and consumes, and which steps each flow expects.
//!
//! The files follow `events/README.md`, so contracts from another repository or language are read the same way.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cli_base::json::{json_files, read_json};
use cli_base::outcome::Failure;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::{EventEntry, ServiceEntry};
use sagamesh_contracts::flow::Flow;

/// The file with the flows, beside the folder `catalogue`.
pub const FLOWS: &str = "flows.json";
/// The file with the marks of events and the routes of actions, beside the folder `catalogue`.
pub const ROLES: &str = "roles.json";

/// Services and flows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Catalogue {
    /// One entry for each service.
    pub services: Vec<ServiceEntry>,
    /// The kinds of flows.
    pub flows: Vec<Flow>,
}

impl Catalogue {
    /// The operations and timers of all services, as `<service>/<name>`.
    pub fn actions(&self) -> BTreeSet<String> {
        let services = self.services.iter();
        services
            .flat_map(|entry| entry.actions.iter().map(|action| format!("{}/{}", entry.service, action.name)))
            .collect()
    }

    /// Reads and merges these folders.
    ///
    /// # Errors
    /// A usage error when a folder or a file in it cannot be used.
    pub fn load(folders: &[PathBuf]) -> anyhow::Result<Self> {
        let mut all = Self::default();
        for folder in folders {
            let one = Self::read(folder)?;
            all.services.extend(one.services);
            all.flows.extend(one.flows);
        }
        Ok(all)
    }

    /// Reads a folder that holds the services' files, either directly or in its subfolder `catalogue`.
    ///
    /// # Errors
    /// As [`Catalogue::load`].
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let inner = folder.join("catalogue");
        let entries = if inner.is_dir() { inner } else { folder.to_owned() };
        let mut services = Vec::new();
        for path in json_files(&entries)? {
            if path.file_name().is_some_and(|name| name != FLOWS) {
                services.push(read_json(&path)?);
            }
        }
        if services.is_empty() {
            return Err(Failure::usage(format!("there is no <service>.json in {}", entries.display())));
        }
        let beside = [entries.join(FLOWS), entries.join("..").join(FLOWS)];
        let flows = beside.iter().find(|path| path.is_file()).map(|path| read_json(path)).transpose()?;
        Ok(Self { services, flows: flows.unwrap_or_default() })
    }

    /// The declaration of an event, `<domain>.<event>`, in any of its major versions.
    pub fn event(&self, name: &str) -> Option<&EventEntry> {
        self.services.iter().flat_map(|entry| &entry.events).find(|event| event.event_type.qualified_name() == name)
    }
}

/// Reads the roles of a contracts folder, which may be named by its subfolder `catalogue`.
pub fn roles(folder: &Path) -> anyhow::Result<Roles> {
    let contracts = if folder.ends_with("catalogue") { folder.join("..") } else { folder.to_owned() };
    let path = contracts.join(ROLES);
    // In a folder that holds the services' files directly, this name would be that of a service.
    if path.is_file() && contracts.join("catalogue").is_dir() { read_json(&path) } else { Ok(Roles::default()) }
}
