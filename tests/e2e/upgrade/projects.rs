//! The data of projects other than the shop, as a release wrote it: the files of services behind the sidecar, and saga state.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use acceptance::shop::snapshot;
use anyhow::{Context, Result};
use serde_json::json;
use sqlx::PgPool;
use testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, Program, scratch, wait};
use tokio::process::Command;

use super::tools::{LIMIT, MESHCTL, client, ensure_includes, output};

/// The release's example in TypeScript and Python with a newly generated service, and its own graph of them.
const SIDECARS: &str = "sidecars.tar.gz";
const PROJECT: &str = "polyglot";
const GRAPH: &str = "graph.json";

/// The database of the billing example, with a subscription that waits for its card. That example's tests open it.
const SAGAS: &str = "sagas.tar.gz";
const SERVICE: &str = "subscriptions";

pub(super) async fn record(checkout: &Path, folder: &Path) -> Result<()> {
    tokio::try_join!(record_sidecars(checkout, folder), record_saga(checkout, folder)).map(drop)
}

fn meshctl_in(meshctl: &Path, project: &Path, line: &str) -> Command {
    let mut command = Command::new(meshctl);
    command.current_dir(project).args(line.split(' '));
    command
}

async fn record_sidecars(checkout: &Path, folder: &Path) -> Result<()> {
    let files = scratch::dir("sidecars")?;
    let (meshctl, project) = (checkout.join("target/debug/meshctl"), files.path().join(PROJECT));
    output(Command::new("cp").arg("-R").arg(checkout.join("examples").join(PROJECT)).arg(&project)).await?;
    output(&mut meshctl_in(&meshctl, &project, "new service notes --language python")).await?;
    output(&mut meshctl_in(&meshctl, &project, "sync")).await?;
    fs::write(files.path().join(GRAPH), output(&mut meshctl_in(&meshctl, &project, "graph --json")).await?)?;
    let mut tar = snapshot::pack(&folder.join(SIDECARS), files.path());
    // The lock files name the registry that they were made with, and `sync` installs the packages again.
    tar.args(["--exclude=package-lock.json", "--exclude=.venv", PROJECT, GRAPH]);
    output(&mut tar.into()).await.map(drop)
}

/// Today's `meshctl` derives the same contracts from the release's `subscribers.toml` files and schemas.
pub(super) async fn check_sidecars(release: &Path) -> Result<()> {
    let files = scratch::dir("sidecars")?;
    output(Command::new("tar").arg("-xzf").arg(release.join(SIDECARS)).arg("-C").arg(files.path())).await?;
    let meshctl = |line| meshctl_in(MESHCTL.as_ref(), &files.path().join(PROJECT), line);
    for line in ["contracts check", "sync", "contracts check"] {
        output(&mut meshctl(line)).await?;
    }
    ensure_includes(&serde_json::from_str(&output(&mut meshctl("graph --json")).await?)?, &files.path().join(GRAPH))
}

async fn record_saga(checkout: &Path, folder: &Path) -> Result<()> {
    let postgres = Postgres::start(PostgresOptions::default().without_fsync());
    let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new()), postgres)?;
    postgres.create_role_database(SERVICE, SERVICE).await?;
    let (programs, url) = (checkout.join("target/debug"), postgres.url_for(SERVICE, SERVICE));
    let example = checkout.join("examples/billing");
    output(client(&programs.join("meshctl"), &example, &nats).args(["streams", "apply"])).await?;
    output(Command::new(programs.join(SERVICE)).arg("migrate").env("MESH_DATABASE_URL", &url)).await?;
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let program = Program::new(SERVICE, programs.join(SERVICE)).env("MESH_LISTEN", address.to_string());
    let service = ChildProcess::spawn(program.env("MESH_DATABASE_URL", &url).env("MESH_NATS_URL", nats.url()))?;

    let http = reqwest::Client::builder().no_proxy().build()?;
    let plan = json!({ "email": "ada@example.org", "cents": 900, "period_seconds": 2_592_000 });
    let subscribe = || async {
        let request = http.post(format!("http://{address}/subscriptions")).header("Idempotency-Key", "ada");
        request.json(&plan).send().await?.error_for_status()
    };
    wait::until("the subscription", LIMIT, subscribe).await.with_context(|| service.log_tail(20))?;
    let pool = PgPool::connect(&url).await?;
    wait::until("its state", LIMIT, || sqlx::query("select from mesh.saga_state").fetch_one(&pool)).await?;
    service.shutdown(LIMIT).await;

    let files = scratch::dir("sagas")?;
    fs::write(files.path().join("subscriptions.sql"), snapshot::dump(&postgres, SERVICE)?)?;
    let mut tar = snapshot::pack(&folder.join(SAGAS), files.path());
    tar.arg("subscriptions.sql");
    output(&mut tar.into()).await.map(drop)
}
