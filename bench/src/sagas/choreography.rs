//! Runs the lean saga or the shop as one of the systems under comparison.
//!
//! It uses the users, streams and programs of `meshctl dev`. That command cannot be used here: it cannot change PostgreSQL's
//! settings, has one server for all services, and runs the observer inside its own process.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use async_nats::jetstream;
use meshctl::dev::servers::nats_users;
use meshctl::permissions::{self, OBSERVER, OPERATOR};
use meshctl::project::programs::{self, CommandLine, Launch};
use meshctl::project::{Project, accounts};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;
use testkit::{ChildProcess, NatsOptions, Program};

use super::brokers::Brokers;
use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::system::{Ingress, Kind, System, ready};
use super::tables;
use crate::memory;
use crate::orders::{Client, Workload};
use crate::shop::EVENTS_OF_AN_ORDER;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const LEAN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lean");
/// Placed, paid and reserved.
const EVENTS_OF_A_LEAN_SAGA: usize = 3;
const BALANCES_OF_THE_SHOP: &str = "
    select replace(stream_id, 'account-', ''),
           coalesce(sum((payload #>> '{amount,minor}')::bigint * case when event_type = 'charged' then -1 else 1 end), 0)::bigint
    from event_store group by stream_id";
/// Ports from here on are free, because the trial has its own network namespace.
const FIRST_PORT: usize = 8_100;
const OBSERVER_PART: &str = "observer";

pub(super) struct Choreography {
    system: Kind,
    // Dropped before the servers that they talk to.
    processes: Vec<Process>,
    jetstream: jetstream::Context,
    nats: Brokers,
    databases: Databases,
    client: Client,
    files: TempDir,
}

/// A replica of a service, or the observer.
struct Process {
    name: String,
    url: String,
    child: ChildProcess,
}

/// The services' peak memory and failed deliveries over a whole trial.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Health {
    /// The peak resident memory of each service's largest replica, in MiB.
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

/// This program, which also serves as `meshctl`.
fn meshctl(project: &Path) -> anyhow::Result<Program> {
    Ok(Program::new("meshctl", std::env::current_exe()?).arg("meshctl").clear_env().current_dir(project))
}

impl Choreography {
    pub(super) async fn start(
        system: Kind,
        replicas: u16,
        workload: &Workload,
        statements: bool,
    ) -> anyhow::Result<Self> {
        let is_observed = matches!(system, Kind::ShopFull | Kind::MeshObserved);
        let files = testkit::scratch::dir("mesh")?;
        let project =
            if system.is_lean() { lean_project(files.path()).await? } else { Project::load(Path::new(CHECKOUT))? };
        let mut declaration = project.declaration()?;
        declaration.users.retain(|user| user.name != OBSERVER);
        declaration.users.push(permissions::observer(mesh::STREAM));
        let mut options = NatsOptions::new().users(nats_users(&declaration.users)).tokens();
        if !matches!(system, Kind::ShopOneAccount | Kind::MeshOneAccount) {
            options = options.accounts(accounts::of_users(&declaration.users));
        }
        let nats = Brokers::start(system, options).await?;
        let names = BUSINESS.into_iter().chain(is_observed.then_some(OBSERVER_PART)).collect();
        let databases = Databases::start(names, replicas > 1, statements).await?;
        let jetstream = jetstream::new(nats.first().admin().await?);
        let mut started =
            Self { system, processes: Vec::new(), jetstream, nats, databases, client: Client::new()?, files };
        finish(started.connected(meshctl(&project.root)?, OPERATOR)?.args(["streams", "apply"])).await?;
        started.nats.replicate(&started.jetstream).await?;
        if system == Kind::ShopUnordered {
            started.turn_off_order_across_replicas().await?;
        }
        for launch in programs::find(&project).await? {
            if system == Kind::ShopFull || BUSINESS.contains(&launch.service.name.as_str()) {
                started.start_service(&launch, replicas).await?;
            }
        }
        if is_observed {
            let program = started.connected(meshctl(&project.root)?, OBSERVER)?.arg("observer");
            let program = program.env("OBSERVER_DATABASE_URL", started.databases.url(OBSERVER_PART));
            started.spawn(OBSERVER_PART, program, "OBSERVER_LISTEN")?;
        }
        for Process { url, child, .. } in &started.processes {
            ready(child, || started.client.http.get(format!("{url}/readyz"))).await?;
        }
        started.seed(*workload).await?;
        Ok(started)
    }

    async fn seed(&self, workload: Workload) -> anyhow::Result<()> {
        if self.system.is_lean() {
            return Ok(tables::seed(&self.databases, workload).await?);
        }
        let first = |name| self.urls(name).next().with_context(|| format!("the shop has no service {name}"));
        workload.seed(&self.client, first("payments")?, first("inventory")?).await
    }

    fn events(&self, sagas: usize) -> usize {
        sagas * if self.system.is_lean() { EVENTS_OF_A_LEAN_SAGA } else { EVENTS_OF_AN_ORDER }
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

    async fn start_service(&mut self, launch: &Launch, replicas: u16) -> anyhow::Result<()> {
        if let Some(migrate) = launch.migrate.as_ref().filter(|_| launch.service.database) {
            finish(self.program(launch, migrate)?).await?;
        }
        let name = &launch.service.name;
        let program = self.connected(self.program(launch, &launch.serve)?, name)?;
        (0..replicas).try_for_each(|_| self.spawn(name, program.clone(), "MESH_LISTEN"))
    }

    /// The caller's environment is inherited, so that a setting such as `MESH_CONCURRENCY` can be tried out.
    fn program(&self, launch: &Launch, command: &CommandLine) -> anyhow::Result<Program> {
        let service = &launch.service;
        // Match the orchestrators' log level.
        let log = std::env::var_os("MESH_LOG").unwrap_or_else(|| "warn".into());
        let mut program = Program::new(&service.name, &command.program).args(&command.arguments).env("MESH_LOG", log);
        if self.system == Kind::MeshUnrecorded {
            program = program.env("LEAN_UNRECORDED", "1");
        }
        if self.system.defers() {
            program = program.env("LEAN_DEFERRED", "1");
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

    fn spawn(&mut self, name: &str, program: Program, listen_variable: &str) -> anyhow::Result<()> {
        let address = format!("127.0.0.1:{}", FIRST_PORT + self.processes.len());
        let child = ChildProcess::spawn(program.env(listen_variable, &address))?;
        self.processes.push(Process { name: name.to_owned(), url: format!("http://{address}"), child });
        Ok(())
    }

    fn urls(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.processes.iter().filter(move |process| process.name == name).map(|process| process.url.as_str())
    }

    fn services(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(|process| process.name != OBSERVER_PART)
    }

    async fn get(&self, url: &str, path: &str) -> reqwest::Result<reqwest::Response> {
        self.client.http.get(format!("{url}{path}")).send().await?.error_for_status()
    }

    pub(super) async fn health(&self) -> anyhow::Result<Health> {
        let mut health = Health::default();
        for Process { name, url, child } in self.services() {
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
        self.processes.iter().map(|process| format!("\n{}:\n{}", process.name, process.child.log_tail(5))).collect()
    }

    /// Checks that the stream holds each event once, in order per key.
    pub(super) async fn verify(&self, sagas: usize) -> anyhow::Result<()> {
        crate::verify::stream_holds(&self.jetstream, self.events(sagas)).await
    }
}

impl System for Choreography {
    fn balances(&self) -> &'static str {
        if self.system.is_lean() { tables::BALANCES } else { BALANCES_OF_THE_SHOP }
    }

    fn ingress(&self) -> Ingress {
        Ingress { urls: self.urls("orders").map(|url| format!("{url}/orders")).collect(), assigns_ids: true }
    }

    fn databases(&self) -> &Databases {
        &self.databases
    }

    fn parts(&self) -> Vec<Part> {
        let processes = self.processes.iter().map(|process| Part::new(&process.name, process.child.pid()));
        processes.chain(self.nats.all().iter().map(|server| Part::new("nats-server", server.pid()))).collect()
    }

    /// Busy until every event is in the stream, every service has acknowledged its deliveries, and the observer has read all
    /// events.
    async fn is_busy(&self, sagas: usize) -> anyhow::Result<bool> {
        let stream = self.jetstream.get_stream(mesh::STREAM).await?;
        let last = stream.cached_info().state.last_sequence;
        if usize::try_from(last)? < self.events(sagas) {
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

async fn finish(program: Program) -> anyhow::Result<()> {
    let child = ChildProcess::spawn(program)?;
    let status = child.wait_exit(Duration::from_secs(60)).await?;
    ensure!(status.success(), "{} ended with {status}:\n{}", child.name(), child.log_tail(20));
    Ok(())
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
