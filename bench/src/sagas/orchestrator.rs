//! Runs the applications in `bench/orchestrators`, on Restate or on DBOS.
//!
//! One process runs all steps, unless the system has three services. Each process then gets the name of its service as `SERVICE`,
//! and only that service's database.

use std::path::Path;

use anyhow::Context;
use reqwest::header::ACCEPT;
use sagamesh_testkit::{ChildProcess, Program, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::kind::{Family, Kind};
use super::packages::Packages;
use super::system::{Ingress, NODE_FLAG, READY_WITHIN, System, ready};
use super::tables;
use crate::orders::{Client, Workload};

/// As in `restate.toml`.
const RESTATE_INGRESS: &str = "http://127.0.0.1:8080";
const RESTATE_ADMIN: &str = "http://127.0.0.1:9070";
const APPLICATION: &str = "application";
/// The port of the first process. The others follow it.
const APPLICATION_PORT: usize = 9080;
/// The system database of DBOS.
const DBOS: &str = "dbos";

pub(super) struct Orchestrator {
    /// The first one takes the orders.
    applications: Vec<ChildProcess>,
    /// DBOS has no server.
    restate: Option<ChildProcess>,
    databases: Databases,
    http: reqwest::Client,
    /// On the same file system as the data of PostgreSQL and nats-server.
    _data: TempDir,
}

impl Orchestrator {
    pub(super) async fn start(kind: Kind, packages: &Packages, workload: Workload) -> anyhow::Result<Self> {
        let data = sagamesh_testkit::scratch::dir("orchestrator")?;
        // Without the caller's environment, no proxy, cloud account or setting of theirs applies.
        let confined = |name: &str, path: &Path| {
            Program::new(name, path).clear_env().env("HOME", data.path()).current_dir(data.path())
        };
        let server = confined("restate-server", &packages.restate_server())
            .args(["--no-logo", "--config-file"])
            .arg(packages.folder.join("restate.toml"))
            .env("AWS_EC2_METADATA_DISABLED", "true");
        let is_dbos = kind.family() == Family::Dbos;
        let restate = if is_dbos { None } else { Some(ChildProcess::spawn(server)?) };
        let mut names = BUSINESS.to_vec();
        if is_dbos {
            names.push(DBOS);
        }
        let databases = Databases::start(&names, false).await?;
        tables::create(&databases).await?;
        tables::seed(&databases, workload).await?;
        let mut applications = Vec::new();
        for (index, service) in services(kind).into_iter().enumerate() {
            let name = service.unwrap_or(APPLICATION);
            let mut application = application(kind, service, packages, |path| confined(name, path))?
                .log_to(data.path().join(format!("{name}.log")))
                .env("NODE_ENV", "production")
                .env("RESTATE_LOGGING", "ERROR")
                .env("PORT", (APPLICATION_PORT + index).to_string());
            if let Some(service) = service {
                application = application.env("SERVICE", service);
            }
            for database in names.iter().filter(|name| **name == DBOS || service.is_none_or(|own| own == **name)) {
                application = application.env(format!("DATABASE_{}", database.to_uppercase()), databases.url(database));
            }
            for (other, name) in BUSINESS.into_iter().enumerate() {
                application =
                    application.env(format!("PORT_{}", name.to_uppercase()), (APPLICATION_PORT + other).to_string());
            }
            applications.push(ChildProcess::spawn(application)?);
        }
        let orchestrator = Self { applications, restate, databases, http: Client::new()?.http, _data: data };
        orchestrator.ready().await?;
        Ok(orchestrator)
    }

    async fn ready(&self) -> anyhow::Result<()> {
        for (index, application) in self.applications.iter().enumerate() {
            let url = application_url(index);
            let Some(server) = &self.restate else {
                ready(application, || self.http.get(&url)).await?;
                continue;
            };
            ready(server, || self.http.post(format!("{RESTATE_ADMIN}/deployments")).json(&json!({ "uri": url })))
                .await
                .with_context(|| format!("the log of {}:\n{}", application.name(), application.log_tail(20)))?;
        }
        let Some(server) = &self.restate else { return Ok(()) };
        // The query needs every partition to have a leader, and the ingress has to learn of the service.
        self.running_invocations().await?;
        ready(server, || self.http.get(format!("{RESTATE_INGRESS}/restate/health"))).await
    }

    /// Repeats the query until it succeeds, since it fails while a partition has no leader.
    async fn running_invocations(&self) -> anyhow::Result<u64> {
        let query = json!({ "query": "select count(*) as running from sys_invocation_state" });
        let running = wait::until("a count of Restate's invocations", READY_WITHIN, || async {
            let request = self.http.post(format!("{RESTATE_ADMIN}/query")).header(ACCEPT, "application/json");
            let answer: Value = request.json(&query).send().await?.json().await?;
            let running =
                answer["rows"][0]["running"].as_u64().with_context(|| format!("Restate answered {answer}"))?;
            anyhow::Ok(running)
        });
        Ok(running.await?)
    }
}

impl System for Orchestrator {
    fn ingress(&self) -> Ingress {
        // `send` answers once the invocation is durable, as the mesh answers once the order is.
        let url = if self.restate.is_none() { application_url(0) } else { format!("{RESTATE_INGRESS}/saga/run/send") };
        Ingress { url, assigns_ids: false }
    }

    fn databases(&self) -> &Databases {
        &self.databases
    }

    fn parts(&self) -> Vec<Part> {
        let server = self.restate.iter().map(|server| Part::new("Restate server", server.pid()));
        server
            .chain(self.applications.iter().map(|application| Part::new(application.name(), application.pid())))
            .collect()
    }

    async fn is_busy(&self, _sagas: usize) -> anyhow::Result<bool> {
        if self.restate.is_some() {
            return Ok(self.running_invocations().await? > 0);
        }
        let unfinished = "select exists (select from dbos.workflow_status where status <> 'SUCCESS')";
        Ok(sqlx::query_scalar(unfinished).fetch_one(&mut self.databases.connect(DBOS).await?).await?)
    }
}

fn application_url(index: usize) -> String {
    format!("http://127.0.0.1:{}", APPLICATION_PORT + index)
}

/// The service of each process, or `None` for one that runs them all.
fn services(kind: Kind) -> Vec<Option<&'static str>> {
    match kind {
        Kind::RestateThreeServices | Kind::DbosThreeServices => BUSINESS.map(Some).into(),
        _ => vec![None],
    }
}

/// `program` begins the command for an executable.
fn application(
    kind: Kind,
    service: Option<&str>,
    packages: &Packages,
    program: impl Fn(&Path) -> Program,
) -> anyhow::Result<Program> {
    Ok(match kind {
        Kind::Restate | Kind::RestateThreeServices => {
            program(&packages.node).arg(NODE_FLAG).arg(packages.folder.join("restate.js"))
        }
        Kind::DbosPython | Kind::DbosThreeServices => {
            let python = packages.python.as_ref().context("DBOS for Python is not installed")?;
            let has_workflow = service.is_none_or(|service| service == "orders");
            let file = if has_workflow { "python/saga_on_dbos.py" } else { "python/called_service.py" };
            program(&python.interpreter).arg("-S").arg(packages.folder.join(file)).env("PYTHONPATH", &python.packages)
        }
        Kind::DbosRust => program(&packages.rust_program("saga-on-dbos")),
        _ => program(&packages.rust_program("saga-on-restate")),
    })
}
