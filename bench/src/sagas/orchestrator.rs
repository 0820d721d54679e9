//! Runs the applications in `bench/orchestrators` on Restate and DBOS.
//!
//! They do less than the shop: one process runs all steps, an account is a balance instead of a ledger, and nothing is
//! validated or compensated.

use anyhow::Context;
use reqwest::header::ACCEPT;
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};
use tempfile::TempDir;
use testkit::{ChildProcess, Program};
use uuid::Uuid;

use super::cpu::Part;
use super::databases::{BUSINESS, Databases};
use super::packages::Packages;
use super::system::{Ingress, Kind, System, ready};
use crate::orders::{Client, PLENTY, Workload};

/// As in `restate.toml`.
const RESTATE_INGRESS: &str = "http://127.0.0.1:8080";
const RESTATE_ADMIN: &str = "http://127.0.0.1:9070";
const APPLICATION_PORT: u16 = 9080;
/// The system database of DBOS.
const DBOS: &str = "dbos";

/// For the databases of [`BUSINESS`]. The rows that are updated have the fill factor of the shop's stock.
const SCHEMAS: [&str; 3] = [
    "create table orders (
         order_id uuid primary key, customer_id uuid not null, currency text not null, total bigint not null,
         lines jsonb not null, status text not null default 'pending')",
    "create table account (customer_id uuid primary key, balance bigint not null check (balance >= 0)) with (fillfactor = 70);
     create table payment (order_id uuid primary key, customer_id uuid not null, amount bigint not null)",
    "create table stock (
         sku text primary key, on_hand bigint not null, reserved bigint not null default 0 check (reserved <= on_hand)
     ) with (fillfactor = 70);
     create table reservation (order_id uuid primary key, sku text not null, quantity bigint not null)",
];

pub(super) struct Orchestrator {
    application: ChildProcess,
    /// None for DBOS, which is a library in the application.
    restate: Option<ChildProcess>,
    databases: Databases,
    http: reqwest::Client,
    /// On the same file system as the data of PostgreSQL and nats-server.
    _data: TempDir,
}

impl Orchestrator {
    pub(super) async fn start(kind: Kind, packages: &Packages, workload: Workload) -> anyhow::Result<Self> {
        let is_restate = kind == Kind::Restate;
        let names: Vec<_> = BUSINESS.into_iter().chain((!is_restate).then_some(DBOS)).collect();
        let databases = Databases::start(names.clone(), false, false).await?;
        seed(&databases, workload).await?;
        let data = testkit::scratch::dir("orchestrator")?;
        // Without the caller's environment, no proxy, cloud account or setting of theirs applies.
        let confined = |program: Program| program.clear_env().env("HOME", data.path()).current_dir(data.path());
        let mut application = confined(Program::new("the application", &packages.node))
            // A larger young generation saves V8 most of its collections.
            .arg("--max-semi-space-size=64")
            .arg(packages.folder.join(if is_restate { "restate.js" } else { "dbos.js" }))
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
        let orchestrator = Self { application, restate, databases, http, _data: data };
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
    const BALANCES: &'static str = "select customer_id::text, balance from account";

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
        server.chain([Part::new("Node.js application", self.application.pid())]).collect()
    }

    async fn is_busy(&self, _sagas: usize) -> anyhow::Result<bool> {
        if self.restate.is_some() {
            let answer: Value = self.running_invocations().send().await?.error_for_status()?.json().await?;
            return Ok(answer["rows"][0]["running"].as_u64().with_context(|| format!("Restate answered {answer}"))? > 0);
        }
        let unfinished = "select exists (select from dbos.workflow_status where status <> 'SUCCESS')";
        Ok(sqlx::query_scalar(unfinished).fetch_one(&mut self.databases.connect(DBOS).await?).await?)
    }
}

fn application_url() -> String {
    format!("http://127.0.0.1:{APPLICATION_PORT}")
}

async fn seed(databases: &Databases, workload: Workload) -> anyhow::Result<()> {
    let as_owner = async |name: &str| PgConnection::connect(&databases.url(name)).await;
    for (name, schema) in BUSINESS.into_iter().zip(SCHEMAS) {
        sqlx::raw_sql(schema).execute(&mut as_owner(name).await?).await?;
    }
    let customers: Vec<Uuid> = (0..workload.customers).map(|number| workload.customer(number)).collect();
    let accounts = sqlx::query("insert into account (customer_id, balance) select unnest($1::uuid[]), $2");
    accounts.bind(customers).bind(PLENTY).execute(&mut as_owner("payments").await?).await?;
    let skus: Vec<String> = (0..workload.goods).map(|number| workload.sku(number)).collect();
    let stock = sqlx::query("insert into stock (sku, on_hand) select unnest($1::text[]), $2");
    stock.bind(skus).bind(PLENTY).execute(&mut as_owner("inventory").await?).await?;
    Ok(())
}
