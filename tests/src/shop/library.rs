//! Runs the shop's services as programs on a library, each beside its sidecar.

use std::path::PathBuf;

use anyhow::Result;
use sandbox::ports::Port;

use super::builder::END_LIMIT;
use super::logs::Logs;
use super::replica::{Environment, Handling, Role};
use super::{Replica, Servers, Service, migration, snapshot};

/// The key with which a sidecar signs its requests: 24 bytes in base64.
const SECRET: &str = "whsec_dGhlIHNob3Agb24gb25lIGxpYnJhcnku";

/// A synced project whose services have the names of the shop's.
#[derive(Debug, Clone)]
pub struct LibraryProject {
    /// The folder with `nats/`, and with the sidecars' files in `generated/`.
    pub folder: PathBuf,
    /// The program of the sidecars.
    pub meshctl: PathBuf,
    /// Python or Node.js.
    pub interpreter: PathBuf,
    /// The program of every service. It finds its service's name in the variable `SERVICE`.
    pub script: PathBuf,
    /// The variables that the script needs besides.
    pub environment: Vec<(String, String)>,
    /// The tables of each service. The shop is idle only when no row of `orders` has the `status` `pending`.
    pub schema: &'static str,
}

impl LibraryProject {
    pub(super) async fn migrate(&self, service: Service, servers: &Servers, logs: &Logs) -> Result<()> {
        let log = logs.file(&format!("{service}-migrate"));
        migration::run(&self.meshctl, &["sidecar", service.name()], &servers.environment(service)?, &log).await?;
        snapshot::load(servers.postgres(service)?, service.name(), self.schema.to_owned()).await
    }

    /// Starts the program and the sidecar of each replica.
    pub(super) fn launch(
        &self,
        service: Service,
        count: usize,
        servers: &Servers,
        logs: &Logs,
    ) -> Result<Vec<Replica>> {
        let shared = [servers.environment(service)?, variables(&[("MESH_WEBHOOK_SECRET", SECRET)])].concat();
        let subscribers = self.folder.join(format!("generated/{service}.toml")).display().to_string();
        let start = |name: String, program: &PathBuf, own: Environment, role| {
            let log = logs.file(&name);
            let handling = Handling { role, machine_clock: None, end_limit: END_LIMIT, leases_in: None };
            Replica::start(service.name(), name, program.clone(), log, [shared.clone(), own].concat(), handling)
        };
        let replica = |index| {
            let port = Port::take(None)?;
            let address = port.address().to_string();
            let mut of_program = variables(&[("MESH_LISTEN", &address), ("SERVICE", service.name())]);
            of_program.extend(self.environment.iter().cloned());
            let of_sidecar = variables(&[
                ("MESH_LISTEN", "127.0.0.1:0"),
                ("MESH_LOG_FORMAT", "json"),
                ("MESH_PROGRAM_URL", &format!("http://{address}")),
                ("MESH_SUBSCRIBERS", &subscribers),
            ]);
            let role = Role::Program { script: self.script.clone(), port };
            let program = start(format!("{service}-{index}"), &self.interpreter, of_program, role);
            let sidecar = start(format!("{service}-sidecar-{index}"), &self.meshctl, of_sidecar, Role::Sidecar);
            Ok(program.beside(sidecar))
        };
        (0..count).map(replica).collect()
    }
}

fn variables(pairs: &[(&str, &str)]) -> Environment {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}
