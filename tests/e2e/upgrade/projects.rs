//! The data of projects other than the shop, as a release wrote it: the files of services behind the sidecar, the state of
//! a saga and of a join, and an exploration.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use acceptance::shop::snapshot;
use anyhow::{Context, Result};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, Program, scratch, wait};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::process::Command;

use super::tools::{LIMIT, MESHCTL, client, ensure_includes, output, unpack};

/// The release's example in TypeScript and Python without a library, and its own graph of it.
const SIDECARS: &str = "sidecars.tar.gz";
const PROJECT: &str = "polyglot";
const GRAPH: &str = "graph.json";

/// The database of the billing example, with a subscription that waits for its card. That example's tests open it.
const SAGAS: &str = "sagas.tar.gz";

/// The database of the marketplace's checkout, with an order that one of two sellers has accepted. That example's tests open it.
const JOINS: &str = "joins.tar.gz";

/// An `explore.json` of the marketplace, a capture, and the release's report on them. That example's tests explore them again.
const EXPLORATION: &str = "exploration.tar.gz";

pub(super) async fn record(checkout: &Path, folder: &Path) -> Result<()> {
    record_sidecars(checkout, folder).await?;
    record_saga(checkout, folder).await?;
    record_join(checkout, folder).await?;
    record_exploration(checkout, folder).await
}

pub(super) fn meshctl_in(meshctl: &Path, project: &Path, line: &str) -> Command {
    let mut command = Command::new(meshctl);
    command.current_dir(project).args(line.split(' '));
    command
}

async fn record_sidecars(checkout: &Path, folder: &Path) -> Result<()> {
    let files = scratch::dir("sidecars")?;
    let meshctl = checkout.join("target/debug/meshctl");
    let project = files.path().join(PROJECT);
    output(Command::new("cp").arg("-R").arg(checkout.join("examples").join(PROJECT)).arg(&project)).await?;
    output(&mut meshctl_in(&meshctl, &project, "sync")).await?;
    fs::write(files.path().join(GRAPH), output(&mut meshctl_in(&meshctl, &project, "graph --json")).await?)?;
    let mut tar = snapshot::pack(&folder.join(SIDECARS), files.path());
    // A lock file names the registry that it was made with.
    tar.args(["--exclude=package-lock.json", PROJECT, GRAPH]);
    output(&mut tar.into()).await.map(drop)
}

/// Today's `meshctl` derives the same contracts from the release's `subscribers.toml` files and schemas.
pub(super) async fn check_sidecars(release: &Path) -> Result<()> {
    let files = unpack(&release.join(SIDECARS)).await?;
    let meshctl = |line| meshctl_in(MESHCTL.as_ref(), &files.path().join(PROJECT), line);
    for line in ["check --only contracts", "sync", "check --only contracts"] {
        output(&mut meshctl(line)).await?;
    }
    ensure_includes(&serde_json::from_str(&output(&mut meshctl("graph --json")).await?)?, &files.path().join(GRAPH))
}

async fn record_saga(checkout: &Path, folder: &Path) -> Result<()> {
    let example = Example::start(checkout, "billing").await?;
    let subscriptions = example.serve("subscriptions").await?;
    let plan = json!({ "email": "ada@example.org", "cents": 900, "period_seconds": 2_592_000 });
    subscriptions.post("/subscriptions", &plan).await?;
    subscriptions.until_row("select from mesh.saga_state").await?;
    example.save(subscriptions, &folder.join(SAGAS)).await
}

async fn record_join(checkout: &Path, folder: &Path) -> Result<()> {
    let example = Example::start(checkout, "marketplace").await?;
    let orders = example.serve("checkout").await?;
    let sellers = example.serve("sellers").await?;
    let silence_bob = "alter table reservation add constraint fault check (part_id not like '%/bob')";
    sqlx::query(silence_bob).execute(&sellers.pool).await?;
    let shares = json!([{ "seller": "ada", "cents": 1200 }, { "seller": "bob", "cents": 800 }]);
    orders.post("/orders", &json!({ "shares": shares })).await?;
    orders.until_row("select from mesh.saga_state where state::jsonb #>> '{offers,done,0,seller}' = 'ada'").await?;
    example.save(orders, &folder.join(JOINS)).await
}

/// The capture has no declined payout, so only the results in `explore.json` lead to one.
async fn record_exploration(checkout: &Path, folder: &Path) -> Result<()> {
    let scratch = scratch::dir("exploration")?;
    let files = scratch.path();
    let example = checkout.join("examples/marketplace");
    let programs = checkout.join("target/debug");
    let mut settings: Value = serde_json::from_slice(&fs::read(example.join("explore.json"))?)?;
    settings["repeatable"] = json!(["payouts.payout_reversed"]);
    settings["waive"] = json!({ "checks": { "ends": "only payouts runs", "stalls": "only payouts runs" } });
    fs::write(files.join("explore.json"), settings.to_string())?;
    fs::copy(example.join("flows/completed.jsonl"), files.join("capture.jsonl"))?;
    let [contracts, nats, payouts] =
        [example.join("contracts"), example.join("nats"), programs.join("payouts")].map(|path| json!(path));
    let manifest = format!(
        "[project]\nname = 'marketplace'\ncontracts = {contracts}\nnats = {nats}\n\n\
         [services.payouts]\ncommand = [{payouts}]\nmigrate = [{payouts}, 'migrate']\n"
    );
    fs::write(files.join("mesh.toml"), manifest)?;
    let mut explore = meshctl_in(&programs.join("meshctl"), files, "explore capture.jsonl --strict --json");
    fs::write(files.join("report.json"), output(&mut explore).await?)?;
    let mut tar = snapshot::pack(&folder.join(EXPLORATION), files);
    tar.args(["explore.json", "capture.jsonl", "report.json"]);
    output(&mut tar.into()).await.map(drop)
}

/// The servers of one of a release's examples.
pub(super) struct Example {
    programs: PathBuf,
    pub(super) nats: Nats,
    pub(super) postgres: Postgres,
}

/// A running service of an [`Example`].
pub(super) struct Service {
    process: ChildProcess,
    address: SocketAddr,
    pub(super) pool: PgPool,
}

impl Example {
    pub(super) async fn start(checkout: &Path, name: &str) -> Result<Self> {
        let postgres = Postgres::start(PostgresOptions::default().without_fsync());
        let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new()), postgres)?;
        // Billing was an example until release 0.4.0.
        let places = ["examples", "tests"].map(|folder| checkout.join(folder).join(name));
        let programs = checkout.join("target/debug");
        let project = &places[usize::from(!places[0].is_dir())];
        output(client(&programs.join("meshctl"), project, &nats).args(["streams", "apply"])).await?;
        Ok(Self { programs, nats, postgres })
    }

    pub(super) async fn serve(&self, name: &str) -> Result<Service> {
        self.postgres.create_role_database(name, name).await?;
        let program = self.programs.join(name);
        let url = self.postgres.url_for(name, name);
        output(Command::new(&program).arg("migrate").env("MESH_DATABASE_URL", &url)).await?;
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let program = Program::new(name, program).env("MESH_LISTEN", address.to_string());
        let program = program.env("MESH_DATABASE_URL", &url).env("MESH_NATS_URL", self.nats.url());
        Ok(Service { process: ChildProcess::spawn(program)?, address, pool: PgPool::connect(&url).await? })
    }

    /// Stops a service, and writes an archive with the dump of its database.
    async fn save(&self, service: Service, archive: &Path) -> Result<()> {
        service.process.shutdown(LIMIT).await;
        let name = service.process.name();
        let files = scratch::dir("dump")?;
        let file = format!("{name}.sql");
        fs::write(files.path().join(&file), snapshot::dump(&self.postgres, name)?)?;
        let mut tar = snapshot::pack(archive, files.path());
        tar.arg(file);
        output(&mut tar.into()).await.map(drop)
    }
}

impl Service {
    /// Repeats a request until the service has started and accepts it.
    async fn post(&self, path: &str, body: &Value) -> Result<()> {
        let http = reqwest::Client::builder().no_proxy().build()?;
        let post = || async {
            let request = http.post(format!("http://{}{path}", self.address)).header("Idempotency-Key", "ada");
            request.json(body).send().await?.error_for_status()
        };
        wait::until(path, LIMIT, post).await.map(drop).with_context(|| self.process.log_tail(20))
    }

    pub(super) async fn until_row(&self, sql: &'static str) -> Result<()> {
        let found = wait::until(sql, LIMIT, || sqlx::query(sql).fetch_one(&self.pool)).await;
        found.map(drop).with_context(|| self.process.log_tail(20))
    }
}
