//! Runs the lean saga, in Rust or on a library, as one of the systems under comparison.
//!
//! It uses the users, streams and programs of `meshctl dev`. That command cannot be used here: it cannot change PostgreSQL's
//! settings, and it runs the observer inside its own process.

use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};

use async_nats::jetstream;
use futures_util::future::try_join_all;
use project::permissions::OPERATOR;
use project::programs::{self, CommandLine, Launch};
use project::{Project, accounts};
use sagamesh_testkit::{ChildProcess, NatsOptions, Program};
use sandbox::users::nats_users;
use serde_json::json;
use sidecar::subscribers::{FILE_VARIABLE, PROGRAM_VARIABLE};
use tempfile::TempDir;

use super::age::{self, Age};
use super::broker::Broker;
use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::kind::{Family, Kind};
use super::system::{Ingress, System, finish, meshctl, ready};
use super::{libraries, tables};
use crate::orders::{Client, Workload};

const LEAN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lean");
/// Placed, paid and reserved.
const EVENTS_OF_A_SAGA: usize = 3;
/// The path at which a library answers once its program can work.
const PROGRAM_HEALTH: &str = "/mesh/health/program";

/// Ports from here on are free, because this process has its own network namespace.
static NEXT_PORT: AtomicU16 = AtomicU16::new(8_100);

pub(super) struct Choreography {
    system: Kind,
    // Dropped before the servers that they talk to.
    processes: Vec<Process>,
    jetstream: jetstream::Context,
    broker: Broker,
    databases: Databases,
    client: Client,
    _files: TempDir,
    /// The messages that were in the stream before the first saga.
    history: usize,
}

struct Process {
    /// The name of its service.
    name: String,
    role: Role,
    url: String,
    child: ChildProcess,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A service in Rust.
    Service,
    /// A service on a library.
    Program,
    Sidecar,
}

impl Process {
    /// Its name in the figures.
    fn part(&self) -> String {
        if self.role == Role::Sidecar { format!("sidecar of {}", self.name) } else { self.name.clone() }
    }
}

/// Generates the declarations of the lean saga in `folder`, so that they are always those of a new project.
async fn lean_project(folder: &Path) -> anyhow::Result<Project> {
    std::fs::copy(Path::new(LEAN).join("mesh.toml"), folder.join("mesh.toml"))?;
    finish(meshctl(folder)?.args(["sync", "--no-build"])).await?;
    Project::load(folder)
}

impl Choreography {
    pub(super) async fn start(
        system: Kind,
        workload: Workload,
        statements: bool,
        age: Option<Age>,
    ) -> anyhow::Result<Self> {
        let files = sagamesh_testkit::scratch::dir("mesh")?;
        let project = match system.family() {
            Family::Library(_) => Project::load(&libraries::project(system)?)?,
            _ => lean_project(files.path()).await?,
        };
        let users = project.declaration()?.users;
        let options = NatsOptions::new().users(nats_users(&users)).tokens().accounts(accounts::of_users(&users));
        let (broker, databases) =
            tokio::try_join!(Broker::start(system, options, &project.root), Databases::start(&BUSINESS, statements))?;
        let jetstream = jetstream::new(broker.first().admin().await?);
        let mut started = Self {
            system,
            processes: Vec::new(),
            jetstream,
            broker,
            databases,
            client: Client::new()?,
            _files: files,
            history: 0,
        };
        let launches = programs::find(&project).await?;
        let apply = started.connected(meshctl(&project.root)?, OPERATOR)?.args(["streams", "apply"]);
        tokio::try_join!(finish(apply), started.migrate(&launches))?;
        if let Some(age) = age {
            started.history = age::fill(age, &started.jetstream, &started.databases).await?;
        }
        started.start_services(&launches).await?;
        tables::seed(&started.databases, workload).await?;
        for process in &started.processes {
            started.ready(process).await?;
        }
        Ok(started)
    }

    fn connected(&self, program: Program, user: &str) -> anyhow::Result<Program> {
        Ok(program
            .env("MESH_NATS_URL", self.broker.url())
            .env("MESH_NATS_CREDS", self.broker.first().creds_file(user)?))
    }

    async fn migrate(&self, launches: &[Launch]) -> anyhow::Result<()> {
        let mut migrations = Vec::new();
        for launch in launches {
            let sidecar = launch.relay("migrate")?;
            if let Some(migrate) = &sidecar.as_ref().unwrap_or(launch).migrate {
                migrations.push(finish(self.program(launch, migrate)));
            }
        }
        try_join_all(migrations).await?;
        if matches!(self.system.family(), Family::Library(_)) {
            tables::create(&self.databases).await?;
        }
        Ok(())
    }

    /// A sidecar starts once its program listens, so that it does not begin with a back-off.
    async fn start_services(&mut self, launches: &[Launch]) -> anyhow::Result<()> {
        for launch in launches {
            let name = &launch.service.name;
            let program = self.program(launch, &launch.serve);
            if launch.service.subscribers.is_some() {
                self.spawn(name, Role::Program, program.current_dir(&launch.directory))?;
            } else {
                let program = self.connected(program, name)?;
                self.spawn(name, Role::Service, program)?;
            }
        }
        for (index, launch) in launches.iter().enumerate() {
            let (Some(file), Some(sidecar)) = (&launch.service.subscribers, launch.relay("serve")?) else { continue };
            self.ready(&self.processes[index]).await?;
            let program = self.connected(self.program(launch, &sidecar.serve), &launch.service.name)?;
            let program = program.env(FILE_VARIABLE, file).env(PROGRAM_VARIABLE, &self.processes[index].url);
            self.spawn(&launch.service.name, Role::Sidecar, program)?;
        }
        Ok(())
    }

    async fn ready(&self, Process { role, url, child, .. }: &Process) -> anyhow::Result<()> {
        let request = || match role {
            Role::Program => self.client.http.post(format!("{url}{PROGRAM_HEALTH}")).json(&json!({})),
            _ => self.client.http.get(format!("{url}/readyz")),
        };
        ready(child, request).await
    }

    /// The caller's environment is inherited, so that a setting such as `MESH_CONCURRENCY` can be tried out.
    fn program(&self, launch: &Launch, command: &CommandLine) -> Program {
        let service = &launch.service;
        let mut program = Program::new(&service.name, &command.program).args(&command.arguments);
        for switch in self.system.switches() {
            program = program.env(switch, "1");
        }
        for (name, value) in &service.env {
            program = program.env(name, value);
        }
        // Match the orchestrators' log level, except in the system that measures a new project's defaults.
        if self.system != Kind::PythonSteps && std::env::var_os("MESH_LOG").is_none() {
            program = program.env("MESH_LOG", "warn");
        }
        program.env("MESH_DATABASE_URL", self.databases.url(&service.name))
    }

    fn spawn(&mut self, name: &str, role: Role, program: Program) -> anyhow::Result<()> {
        let address = format!("127.0.0.1:{}", NEXT_PORT.fetch_add(1, Ordering::Relaxed));
        let child = ChildProcess::spawn(program.env("MESH_LISTEN", &address))?;
        self.processes.push(Process { name: name.to_owned(), role, url: format!("http://{address}"), child });
        Ok(())
    }

    /// The last lines of each log, since the files are removed with the trial.
    pub(super) fn logs(&self) -> String {
        self.processes.iter().map(|process| format!("\n{}:\n{}", process.part(), process.child.log_tail(5))).collect()
    }

    /// Checks that the stream holds each event once, in order per key.
    pub(super) async fn verify(&self, sagas: usize) -> anyhow::Result<()> {
        self.broker.verify_replicas(&self.jetstream).await?;
        crate::verify::stream_holds(&self.jetstream, self.history, sagas * EVENTS_OF_A_SAGA).await
    }
}

impl System for Choreography {
    fn ingress(&self) -> Ingress {
        let orders = self.processes.iter().find(|process| process.name == "orders" && process.role != Role::Sidecar);
        Ingress { url: orders.map(|process| format!("{}/orders", process.url)).unwrap_or_default(), assigns_ids: true }
    }

    fn databases(&self) -> &Databases {
        &self.databases
    }

    fn parts(&self) -> Vec<Part> {
        let processes = self.processes.iter().map(|process| Part::new(process.part(), process.child.pid()));
        processes.chain(self.broker.servers().iter().map(|server| Part::new("nats-server", server.pid()))).collect()
    }

    /// Busy until every event is in the stream, and every service has acknowledged its deliveries.
    async fn is_busy(&self, sagas: usize) -> anyhow::Result<bool> {
        let stream = self.jetstream.get_stream(sagamesh::STREAM).await?;
        let last = stream.cached_info().state.last_sequence;
        if usize::try_from(last)? < self.history + sagas * EVENTS_OF_A_SAGA {
            return Ok(true);
        }
        for service in BUSINESS {
            let consumer = stream.consumer_info(service).await?;
            if consumer.num_pending > 0 || consumer.num_ack_pending > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
