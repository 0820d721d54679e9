//! Runs the applications in `bench/orchestrators`: on Restate, on DBOS, or without a saga. One process runs all steps.

use anyhow::Context;
use reqwest::header::ACCEPT;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{ChildProcess, Program};

use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::packages::Packages;
use super::system::{Ingress, Kind, System, ready};
use super::tables;
use crate::orders::{Client, Workload};

/// As in `restate.toml`.
const RESTATE_INGRESS: &str = "http://127.0.0.1:8080";
const RESTATE_ADMIN: &str = "http://127.0.0.1:9070";
const APPLICATION: &str = "application";
const APPLICATION_PORT: u16 = 9080;
/// The system database of DBOS.
const DBOS: &str = "dbos";

pub(super) struct Orchestrator {
    kind: Kind,
    application: ChildProcess,
    restate: Option<ChildProcess>,
    databases: Databases,
    http: reqwest::Client,
    /// On the same file system as the data of PostgreSQL and nats-server.
    _data: TempDir,
}

impl Orchestrator {
    pub(super) async fn start(kind: Kind, packages: &Packages, workload: Workload) -> anyhow::Result<Self> {
        let is_restate = matches!(kind, Kind::Restate | Kind::RestateRust);
        let names: Vec<_> = BUSINESS.into_iter().chain((kind == Kind::Dbos).then_some(DBOS)).collect();
        let databases = Databases::start(names.clone(), false, false).await?;
        tables::create(&databases).await?;
        tables::seed(&databases, workload).await?;
        let data = testkit::scratch::dir("orchestrator")?;
        // Without the caller's environment, no proxy, cloud account or setting of theirs applies.
        let confined = |program: Program| program.clear_env().env("HOME", data.path()).current_dir(data.path());
        let mut application = confined(application(kind, packages))
            .log_to(data.path().join("application.log"))
            .env("NODE_ENV", "production")
            .env("RESTATE_LOGGING", "ERROR")
            .env("PORT", APPLICATION_PORT.to_string());
        for name in names {
            application = application.env(format!("DATABASE_{}", name.to_uppercase()), databases.url(name));
        }
        let server = confined(Program::new("restate-server", packages.restate_server()))
            .args(["--no-logo", "--config-file"])
            .arg(packages.folder.join("restate.toml"))
            .env("AWS_EC2_METADATA_DISABLED", "true");
        let restate = is_restate.then(|| ChildProcess::spawn(server)).transpose()?;
        let (application, http) = (ChildProcess::spawn(application)?, Client::new()?.http);
        let orchestrator = Self { kind, application, restate, databases, http, _data: data };
        orchestrator.ready().await?;
        Ok(orchestrator)
    }

    async fn ready(&self) -> anyhow::Result<()> {
        let Some(server) = &self.restate else {
            return ready(&self.application, || self.http.get(application_url())).await;
        };
        let deployment = json!({ "uri": application_url() });
        ready(server, || self.http.post(format!("{RESTATE_ADMIN}/deployments")).json(&deployment))
            .await
            .with_context(|| format!("the application's log:\n{}", self.application.log_tail(20)))?;
        // The query needs every partition to have a leader, and the ingress has to learn of the service.
        ready(server, || self.running_invocations()).await?;
        ready(server, || self.http.get(format!("{RESTATE_INGRESS}/restate/health"))).await
    }

    fn running_invocations(&self) -> reqwest::RequestBuilder {
        let query = json!({ "query": "select count(*) as running from sys_invocation_state" });
        self.http.post(format!("{RESTATE_ADMIN}/query")).header(ACCEPT, "application/json").json(&query)
    }
}

impl System for Orchestrator {
    fn balances(&self) -> &'static str {
        tables::BALANCES
    }

    fn ingress(&self) -> Ingress {
        // `send` answers once the invocation is durable, as the shop answers once the order is.
        let url = if self.restate.is_some() { format!("{RESTATE_INGRESS}/saga/run/send") } else { application_url() };
        Ingress { urls: vec![url], assigns_ids: false }
    }

    fn databases(&self) -> &Databases {
        &self.databases
    }

    fn parts(&self) -> Vec<Part> {
        let server = self.restate.iter().map(|server| Part::new("Restate server", server.pid()));
        server.chain([Part::new(APPLICATION, self.application.pid())]).collect()
    }

    async fn is_busy(&self, _sagas: usize) -> anyhow::Result<bool> {
        if self.restate.is_some() {
            let answer: Value = self.running_invocations().send().await?.error_for_status()?.json().await?;
            return Ok(answer["rows"][0]["running"].as_u64().with_context(|| format!("Restate answered {answer}"))? > 0);
        }
        if self.kind == Kind::Bare {
            return Ok(false);
        }
        let unfinished = "select exists (select from dbos.workflow_status where status <> 'SUCCESS')";
        Ok(sqlx::query_scalar(unfinished).fetch_one(&mut self.databases.connect(DBOS).await?).await?)
    }
}

fn application_url() -> String {
    format!("http://127.0.0.1:{APPLICATION_PORT}")
}

fn application(kind: Kind, packages: &Packages) -> Program {
    let rust = |name| Program::new(APPLICATION, packages.rust_program(name));
    // A larger young generation saves V8 most of its collections.
    let node = |file| {
        Program::new(APPLICATION, &packages.node).arg("--max-semi-space-size=64").arg(packages.folder.join(file))
    };
    match kind {
        Kind::RestateRust => rust("saga-on-restate"),
        Kind::Restate => node("restate.js"),
        Kind::Dbos => node("dbos.js"),
        _ => rust("no-saga"),
    }
}
