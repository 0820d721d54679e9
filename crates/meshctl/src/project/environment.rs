//! The variables that a service of a project is started with.

use std::ffi::OsString;
use std::path::Path;

use anyhow::Context;

use super::Service;

/// The addresses that a run gives to each service.
pub(super) const SET_FOR_EACH_SERVICE: [&str; 6] = [
    "MESH_NATS_URL",
    "MESH_NATS_CREDS",
    "MESH_DATABASE_URL",
    "MESH_MIGRATION_DATABASE_URL",
    "MESH_RELAY_DATABASE_URL",
    "MESH_LISTEN",
];
/// Variables of this program, which a service does not know.
const OF_MESHCTL: [&str; 2] = ["MESH_STATE_DIR", "MESH_ORDERS_URL"];
/// Stands for the folder in which the run keeps its files.
const DATA: &str = "{data}";

impl Service {
    /// For `dev`: the environment of this process, then the service's `env`.
    pub(crate) fn dev_environment(&self, data: &Path) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let is_ours = |name: &OsString| SET_FOR_EACH_SERVICE.iter().chain(&OF_MESHCTL).any(|ours| name == ours);
        let inherited = std::env::vars_os().filter(|(name, _)| !is_ours(name));
        inherited.map(Ok).chain(self.env.iter().map(|variable| expanded(variable, data))).collect()
    }
}

/// A value like `{data}/mails/` names a folder, which is made.
fn expanded((name, value): (&String, &String), data: &Path) -> anyhow::Result<(OsString, OsString)> {
    let full = value.replace(DATA, &data.to_string_lossy());
    if value.starts_with(DATA) && value.ends_with('/') {
        std::fs::create_dir_all(&full).with_context(|| format!("cannot make {full}"))?;
    }
    Ok((name.into(), full.into()))
}
