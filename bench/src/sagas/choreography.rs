//! Runs the lean saga, in Rust or on a library, or the shop as one of the systems under comparison.
//!
//! It uses the users, streams and programs of `meshctl dev`. That command cannot be used here: it cannot change PostgreSQL's
//! settings, has one server for all services, and runs the observer inside its own process.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use async_nats::jetstream;
use futures_util::future::try_join_all;
use meshctl::dev::servers::nats_users;
use meshctl::permissions::{self, OBSERVER, OPERATOR};
use meshctl::project::programs::{self, CommandLine, Launch};
use meshctl::project::subscribers::{FILE_VARIABLE, PROGRAM_VARIABLE};
use meshctl::project::{Project, accounts};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{ChildProcess, NatsOptions, Program};

use super::age::{self, Age};
use super::brokers::Brokers;
use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::kind::{Family, Kind};
use super::system::{Ingress, System, finish, meshctl, ready};
use super::{libraries, tables};
use crate::memory;
use crate::orders::{Client, Workload};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const LEAN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lean");
/// Created, paid, reserved and confirmed.
const EVENTS_OF_AN_ORDER: usize = 4;
/// Placed, paid and reserved.
const EVENTS_OF_A_LEAN_SAGA: usize = 3;
const BALANCES_OF_THE_SHOP: &str = "
    select replace(stream_id, 'account-', ''),
           coalesce(sum((payload #>> '{amount,minor}')::bigint * case when event_type = 'charged' then -1 else 1 end), 0)::bigint
    from event_store group by stream_id";
/// Ports from here on are free, because the trial has its own network namespace.
const FIRST_PORT: usize = 8_100;
const OBSERVER_PART: &str = "observer";
/// The path at which a library answers once its program can work.
const PROGRAM_HEALTH: &str = "/mesh/health/program";

pub(super) struct Choreography {
    system: Kind,
    // Dropped before the servers that they talk to.
    processes: Vec<Process>,
    jetstream: jetstream::Context,
    nats: Brokers,
    databases: Databases,
    client: Client,
    files: TempDir,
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
    /// A replica of a service in Rust.
    Service,
    /// A replica of a service on a library.
    Program,
    Sidecar,
    Observer,
}

impl Process {
    /// Its name in the figures.
    fn part(&self) -> String {
        if self.role == Role::Sidecar { format!("sidecar of {}", self.name) } else { self.name.clone() }
    }
}

/// The services' peak memory and failed deliveries over a whole trial.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Health {
    /// The peak resident memory of each service's largest replica or sidecar, in MiB.
    pub(super) memory: BTreeMap<String, f64>,
    /// Deliveries that were retried. Outages also cause retries, so this is an upper bound on failed attempts that were not the
    /// last.
    pub(super) retried: f64,
    /// Deliveries that were parked or dead-lettered.
    pub(super) dead: f64,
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
        replicas: u16,
        workload: &Workload,
        statements: bool,
        age: Option<Age>,
    ) -> anyhow::Result<Self> {
        let is_observed = matches!(system, Kind::ShopFull | Kind::MeshObserved);
        let files = testkit::scratch::dir("mesh")?;
        let project = match system.family() {
            Family::Lean => lean_project(files.path()).await?,
            Family::Library(_) => Project::load(&libraries::project(system)?)?,
            Family::Shop | Family::Orchestrator => Project::load(Path::new(CHECKOUT))?,
        };
        let mut declaration = project.declaration()?;
        declaration.users.retain(|user| user.name != OBSERVER);
        declaration.users.push(permissions::observer(mesh::STREAM));
        let mut options = NatsOptions::new().users(nats_users(&declaration.users)).tokens();
        if !matches!(system, Kind::ShopOneAccount | Kind::MeshOneAccount) {
            options = options.accounts(accounts::of_users(&declaration.users));
        }
        let names = BUSINESS.into_iter().chain(is_observed.then_some(OBSERVER_PART)).collect();
        let (nats, databases) =
            tokio::try_join!(Brokers::start(system, options), Databases::start(names, replicas > 1, statements))?;
        let jetstream = jetstream::new(nats.first().admin().await?);
        let mut started = Self {
            system,
            processes: Vec::new(),
            jetstream,
            nats,
            databases,
            client: Client::new()?,
            files,
            history: 0,
        };
        finish(started.connected(meshctl(&project.root)?, OPERATOR)?.args(["streams", "apply"])).await?;
        started.nats.replicate(&started.jetstream).await?;
        if system == Kind::ShopUnordered {
            started.turn_off_order_across_replicas().await?;
        }
        let mut launches = programs::find(&project).await?;
        launches.retain(|launch| system == Kind::ShopFull || BUSINESS.contains(&launch.service.name.as_str()));
        started.migrate(&launches).await?;
        if let Some(age) = age {
            started.history = age::fill(age, &started.jetstream, &started.databases).await?;
        }
        for _ in 0..replicas {
            started.start_replicas(&launches).await?;
        }
        if is_observed {
            let program = started.connected(meshctl(&project.root)?, OBSERVER)?.arg("observer");
            let program = program.env("OBSERVER_DATABASE_URL", started.databases.url(OBSERVER_PART));
            started.spawn(OBSERVER_PART, Role::Observer, program)?;
        }
        for process in &started.processes {
            started.ready(process).await?;
        }
        started.seed(*workload).await?;
        Ok(started)
    }

    async fn seed(&self, workload: Workload) -> anyhow::Result<()> {
        if !self.is_shop() {
            return Ok(tables::seed(&self.databases, workload).await?);
        }
        let first = |name| self.urls(name).next().with_context(|| format!("the shop has no service {name}"));
        workload.seed(&self.client, first("payments")?, first("inventory")?).await
    }

    fn is_shop(&self) -> bool {
        self.system.family() == Family::Shop
    }

    fn events(&self, sagas: usize) -> usize {
        sagas * if self.is_shop() { EVENTS_OF_AN_ORDER } else { EVENTS_OF_A_LEAN_SAGA }
    }

    async fn turn_off_order_across_replicas(&self) -> anyhow::Result<()> {
        let stream = self.jetstream.get_stream(mesh::STREAM).await?;
        for service in BUSINESS {
            let mut config = stream.consumer_info(service).await?.config;
            config.metadata.remove("mesh.order").with_context(|| format!("{service} has no order across replicas"))?;
            stream.update_consumer(config).await?;
        }
        Ok(())
    }

    fn connected(&self, program: Program, user: &str) -> anyhow::Result<Program> {
        Ok(program.env("MESH_NATS_URL", self.nats.url()).env("MESH_NATS_CREDS", self.nats.first().creds_file(user)?))
    }

    async fn migrate(&self, launches: &[Launch]) -> anyhow::Result<()> {
        let mut migrations = Vec::new();
        for launch in launches.iter().filter(|launch| launch.service.database) {
            let sidecar = launch.relay("migrate")?;
            if let Some(migrate) = &sidecar.as_ref().unwrap_or(launch).migrate {
                migrations.push(finish(self.program(launch, migrate)?));
            }
        }
        try_join_all(migrations).await?;
        if matches!(self.system.family(), Family::Library(_)) {
            tables::create(&self.databases).await?;
        }
        Ok(())
    }

    /// Starts one replica of each service. A sidecar starts once its program listens, so that it does not begin with a back-off.
    async fn start_replicas(&mut self, launches: &[Launch]) -> anyhow::Result<()> {
        let first = self.processes.len();
        for launch in launches {
            let (name, program) = (&launch.service.name, self.program(launch, &launch.serve)?);
            if launch.service.subscribers.is_some() {
                self.spawn(name, Role::Program, program.current_dir(&launch.directory))?;
            } else {
                let program = self.connected(program, name)?;
                self.spawn(name, Role::Service, program)?;
            }
        }
        for (index, launch) in (first..).zip(launches) {
            let (Some(file), Some(sidecar)) = (&launch.service.subscribers, launch.relay("serve")?) else { continue };
            self.ready(&self.processes[index]).await?;
            let program = self.connected(self.program(launch, &sidecar.serve)?, &launch.service.name)?;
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
    fn program(&self, launch: &Launch, command: &CommandLine) -> anyhow::Result<Program> {
        let service = &launch.service;
        // Match the orchestrators' log level.
        let log = std::env::var_os("MESH_LOG").unwrap_or_else(|| "warn".into());
        let mut program = Program::new(&service.name, &command.program).args(&command.arguments).env("MESH_LOG", log);
        if let Some(switch) = self.system.switch() {
            program = program.env(switch, "1");
        }
        for (name, template) in &service.env {
            let value = template.replace("{data}", &self.files.path().to_string_lossy());
            if template.starts_with("{data}") && template.ends_with('/') {
                std::fs::create_dir_all(&value).with_context(|| format!("cannot create {value}"))?;
            }
            program = program.env(name, value);
        }
        Ok(if service.database { program.env("MESH_DATABASE_URL", self.databases.url(&service.name)) } else { program })
    }

    fn spawn(&mut self, name: &str, role: Role, program: Program) -> anyhow::Result<()> {
        let listen_variable = if role == Role::Observer { "OBSERVER_LISTEN" } else { "MESH_LISTEN" };
        let address = format!("127.0.0.1:{}", FIRST_PORT + self.processes.len());
        let child = ChildProcess::spawn(program.env(listen_variable, &address))?;
        self.processes.push(Process { name: name.to_owned(), role, url: format!("http://{address}"), child });
        Ok(())
    }

    fn urls(&self, name: &'static str) -> impl Iterator<Item = &str> {
        let serving =
            self.processes.iter().filter(move |process| process.name == name && process.role != Role::Sidecar);
        serving.map(|process| process.url.as_str())
    }

    /// The processes that consume from the stream for a service.
    fn services(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(|process| matches!(process.role, Role::Service | Role::Sidecar))
    }

    async fn get(&self, url: &str, path: &str) -> reqwest::Result<reqwest::Response> {
        self.client.http.get(format!("{url}{path}")).send().await?.error_for_status()
    }

    pub(super) async fn health(&self) -> anyhow::Result<Health> {
        let mut health = Health::default();
        for Process { name, url, child, .. } in self.services() {
            let peak = health.memory.entry(name.clone()).or_default();
            *peak = memory::peak_of(child.pid())?.max(*peak);
            let metrics = self.get(url, "/metrics").await?.text().await?;
            let count = |verdict| verdicts(&metrics, verdict).with_context(|| format!("{name} counts no {verdict}"));
            health.retried += count("retry")?;
            health.dead += count("parked")? + count("dead")?;
        }
        Ok(health)
    }

    /// The last lines of each log, since the files are removed with the trial.
    pub(super) fn logs(&self) -> String {
        self.processes.iter().map(|process| format!("\n{}:\n{}", process.part(), process.child.log_tail(5))).collect()
    }

    /// Checks that the stream holds each event once, in order per key.
    pub(super) async fn verify(&self, sagas: usize) -> anyhow::Result<()> {
        crate::verify::stream_holds(&self.jetstream, self.history, self.events(sagas)).await
    }
}

impl System for Choreography {
    fn balances(&self) -> &'static str {
        if self.is_shop() { BALANCES_OF_THE_SHOP } else { tables::BALANCES }
    }

    fn ingress(&self) -> Ingress {
        Ingress { urls: self.urls("orders").map(|url| format!("{url}/orders")).collect(), assigns_ids: true }
    }

    fn databases(&self) -> &Databases {
        &self.databases
    }

    fn parts(&self) -> Vec<Part> {
        let processes = self.processes.iter().map(|process| Part::new(process.part(), process.child.pid()));
        processes.chain(self.nats.all().iter().map(|server| Part::new("nats-server", server.pid()))).collect()
    }

    /// Busy until every event is in the stream, every service has acknowledged its deliveries, and the observer has read all
    /// events.
    async fn is_busy(&self, sagas: usize) -> anyhow::Result<bool> {
        let stream = self.jetstream.get_stream(mesh::STREAM).await?;
        let last = stream.cached_info().state.last_sequence;
        if usize::try_from(last)? < self.history + self.events(sagas) {
            return Ok(true);
        }
        for service in self.services() {
            let consumer = stream.consumer_info(&service.name).await?;
            if consumer.num_pending > 0 || consumer.num_ack_pending > 0 {
                return Ok(true);
            }
        }
        let Some(observer) = self.urls(OBSERVER_PART).next() else { return Ok(false) };
        let status: Value = self.get(observer, "/api/v1/status").await?.json().await?;
        Ok(status["sequence"].as_u64().with_context(|| format!("the observer answered {status}"))? < last)
    }
}

/// The sum over all subscribers in Prometheus text. None when there is no such series, so that a renamed one is not read as 0.
fn verdicts(metrics: &str, verdict: &str) -> Option<f64> {
    let label = format!("verdict=\"{verdict}\"");
    let series = metrics.lines().filter(|line| line.contains("verdicts_total{") && line.contains(&label));
    series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|sum, count| sum + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_summed_over_subscribers() {
        let metrics = "# TYPE verdicts_total counter\n\
                       verdicts_total{verdict=\"retry\",subscriber=\"a\"} 2\n\
                       verdicts_total{verdict=\"handled\",subscriber=\"a\"} 90\n\
                       verdicts_total{subscriber=\"b\",verdict=\"retry\"} 3\n";
        assert_eq!(verdicts(metrics, "retry"), Some(5.0));
        assert_eq!(verdicts(metrics, "dead"), None);
    }
}
