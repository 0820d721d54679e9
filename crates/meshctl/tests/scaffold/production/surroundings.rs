//! Runs a service as `docs/operate.md` says for a pooler, with a firewall in front of each way to the database.

use std::net::SocketAddr;
use std::time::Duration;

use rig::http::{self, reserve_port};
use rig::{PATIENCE, Project, expect};
use sagamesh_testkit::{ChildProcess, Nats, Pooler, Postgres, Program, Proxy, wait};
use sqlx::PgPool;
use tokio::net::TcpSocket;

const SERVICE: &str = "payments";

/// Clouds take minutes. The quiet spell of the test outlasts this many times.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15);

/// A running service, and the servers that it needs.
pub(super) struct Deployment {
    /// The address of the service's API.
    pub(super) api: SocketAddr,
    /// The address of the probe that Kubernetes would use.
    readiness: String,
    pub(super) database: PgPool,
    processes: Vec<ChildProcess>,
    _servers: (Nats, Postgres, Pooler, [Proxy; 2], [TcpSocket; 2]),
}

impl Deployment {
    /// Migrates and starts the program `command`. With `has_sidecar`, the program is on a library.
    pub(super) async fn start(mut project: Project, command: &[&str], has_sidecar: bool) -> Self {
        // The service's role owns its database, and is no superuser.
        let (nats, postgres) = project.start_servers(SERVICE).await;
        postgres.execute("alter role payments set idle_in_transaction_session_timeout = '30s'").await.unwrap();
        project.expect(0, "streams apply").await;
        if has_sidecar {
            project.expect(0, "sidecar payments migrate").await;
        }
        let mut migrate = project.command(command[0]);
        migrate.args(&command[1..]).arg("migrate");
        expect(0, migrate).await;

        let direct = postgres.url_for(SERVICE, SERVICE);
        let pooler = Pooler::in_transaction_mode(&postgres, SERVICE, "").await.unwrap();
        let firewalls = [firewall(pooler.address()).await, firewall(postgres.address()).await];
        let project = project
            .env("MESH_DATABASE_URL", firewalls[0].through(&pooler.through(&direct)))
            .env("MESH_RELAY_DATABASE_URL", firewalls[1].through(&direct));
        let ports = [reserve_port(), reserve_port()];
        let [api, sidecar] = [&ports[0], &ports[1]].map(|port| port.local_addr().unwrap());
        let program = Program::new(SERVICE, command[0]).args(&command[1..]).current_dir(&project.root);
        let program = project.variables.iter().fold(program, |program, (name, value)| program.env(name, value));
        let mut programs = vec![program.env("MESH_LISTEN", api.to_string())];
        if has_sidecar {
            let program = project.program(&format!("sidecar payments --listen {sidecar}"));
            let program = program.env("MESH_SUBSCRIBERS", "generated/payments.toml");
            programs.push(program.env("MESH_PROGRAM_URL", format!("http://{api}")));
        }
        let deployment = Self {
            api,
            readiness: format!("http://{}/readyz", if has_sidecar { sidecar } else { api }),
            database: PgPool::connect(&direct).await.unwrap(),
            processes: programs.into_iter().map(|program| ChildProcess::spawn(program).unwrap()).collect(),
            _servers: (nats, postgres, pooler, firewalls, ports),
        };
        wait::until("readiness", PATIENCE, || deployment.check_readiness()).await.unwrap();
        deployment
    }

    pub(super) async fn check_readiness(&self) -> Result<(), String> {
        let answer = http::client().get(&self.readiness).timeout(PATIENCE).send().await;
        let answer = answer.map_err(|error| format!("{error}\n{}", self.logs()))?;
        if answer.status() == 200 { Ok(()) } else { Err(format!("{:?}\n{}", answer.text().await, self.logs())) }
    }

    pub(super) fn logs(&self) -> String {
        self.processes.iter().map(|process| process.log_tail(30)).collect()
    }
}

async fn firewall(server: SocketAddr) -> Proxy {
    let proxy = Proxy::start(server).await.unwrap();
    proxy.forget_idle(FORGOTTEN_AFTER);
    proxy
}
