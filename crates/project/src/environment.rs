//! Builds the environment variables that a project's services start with.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;

use anyhow::Context;
use capture::protocol::{REAL_CALLS_VARIABLE, SANDBOX_VARIABLE};

use crate::Service;
use crate::connections::Pools;

/// The addresses that a run gives to each service.
pub(crate) const SET_FOR_EACH_SERVICE: [&str; 9] = [
    "MESH_NATS_URL",
    "MESH_NATS_CREDS",
    "MESH_DATABASE_URL",
    "MESH_MIGRATION_DATABASE_URL",
    "MESH_RELAY_DATABASE_URL",
    "MESH_LISTEN",
    "MESH_SUBSCRIBERS",
    "MESH_SUBSCRIBERS_TOML",
    "MESH_PROGRAM_URL",
];
/// `meshctl`'s own variables, which services do not recognize.
const OF_MESHCTL: [&str; 1] = ["MESH_STATE_DIR"];
/// The placeholder for the run's data folder.
const DATA: &str = "{data}";
/// The only variables besides `PATH` that a sandbox inherits. Programs need them to find their own files.
const FOR_A_SANDBOX: [&str; 7] =
    ["HOME", "LANG", "LD_LIBRARY_PATH", "NODE_PATH", "PYTHONPATH", "TMPDIR", "VIRTUAL_ENV"];
/// The proxy variables of HTTP clients. A sandbox points them at port 0, on which nothing can listen.
const PROXIES: [&str; 6] = ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "all_proxy", "http_proxy", "https_proxy"];
const NOWHERE: &str = "http://127.0.0.1:0";

impl Service {
    /// For `dev`: the sizes of its pools, then the environment of this process, then the service's `env`.
    pub fn dev_environment(&self, data: &Path) -> anyhow::Result<Vec<(OsString, OsString)>> {
        self.dev_environment_in(std::env::vars_os(), data)
    }

    /// Like [`Service::dev_environment`], with the variables of another process, such as `dev add`.
    pub fn dev_environment_in(
        &self,
        shell: impl Iterator<Item = (OsString, OsString)>,
        data: &Path,
    ) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let is_ours = |name: &OsString| SET_FOR_EACH_SERVICE.iter().chain(&OF_MESHCTL).any(|ours| name == ours);
        let inherited = self.pool_variables().chain(shell.filter(|(name, _)| !is_ours(name)));
        inherited.map(Ok).chain(self.env.iter().map(|variable| expanded(variable, data))).collect()
    }

    /// For `run`: the sizes of its pools, then the environment of this process. The values of `env` are for development, and a
    /// variable that a deployment forgets must not fall back to one.
    pub fn deployed_environment(&self) -> BTreeMap<OsString, OsString> {
        let inherited = std::env::vars_os().filter(|(name, _)| OF_MESHCTL.iter().all(|ours| name != ours));
        self.pool_variables().chain(inherited).collect()
    }

    fn pool_variables(&self) -> impl Iterator<Item = (OsString, OsString)> + use<> {
        self.pools.into_iter().flat_map(Pools::variables).map(|(name, size)| (name.into(), size.into()))
    }

    /// For `replay`.
    pub fn sandbox_environment(&self, data: &Path) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let mut env = self.isolated_environment(data)?;
        env.push((SANDBOX_VARIABLE.into(), "replay".into()));
        Ok(env)
    }

    /// For the demo requests of `explore`. Only a service with one of the `real_calls` gets the addresses and keys of `dev`.
    pub fn exploring_environment(
        &self,
        data: &Path,
        real_calls: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let prefix = format!("{}/", self.name);
        let own = Vec::from_iter(real_calls.iter().map(String::as_str).filter(|call| call.starts_with(&prefix)));
        let mut env = if own.is_empty() { self.isolated_environment(data)? } else { self.dev_environment(data)? };
        env.push((REAL_CALLS_VARIABLE.into(), own.join(",").into()));
        Ok(env)
    }

    /// An environment without external addresses, inherited or from `env`, except those in `replay_env`.
    fn isolated_environment(&self, data: &Path) -> anyhow::Result<Vec<(OsString, OsString)>> {
        let inherited = FOR_A_SANDBOX.iter().filter_map(|name| Some((name.into(), std::env::var_os(name)?)));
        let own = self.env.iter().filter(|(name, value)| !is_address(name, value)).chain(&self.replay_env);
        let given = inherited.chain(PROXIES.map(|name| (name.into(), NOWHERE.into())));
        given.map(Ok).chain(own.map(|variable| expanded(variable, data))).collect()
    }

    /// The variables of `env` that a sandbox leaves out, and that `replay_env` does not replace.
    pub fn addresses_left_out(&self) -> impl Iterator<Item = &String> {
        let addresses = self.env.iter().filter(|(name, value)| is_address(name, value)).map(|(name, _)| name);
        addresses.filter(|name| !self.replay_env.contains_key(*name))
    }
}

fn is_address(name: &str, value: &str) -> bool {
    let has_port = value.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    value.contains("://") || has_port || ["URL", "HOST", "ENDPOINT"].iter().any(|end| name.ends_with(end))
}

/// Expands `{data}` in a value. A value like `{data}/mails/` names a folder, which is created.
fn expanded((name, value): (&String, &String), data: &Path) -> anyhow::Result<(OsString, OsString)> {
    let full = value.replace(DATA, &data.to_string_lossy());
    if value.starts_with(DATA) && value.ends_with('/') {
        std::fs::create_dir_all(&full).with_context(|| format!("cannot make {full}"))?;
    }
    Ok((name.into(), full.into()))
}
