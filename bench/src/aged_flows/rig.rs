//! Starts a mesh that has a history behind it, and runs `meshctl` on it.

mod fill;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context;
use async_nats::jetstream;
use sagamesh::clock::{Clock, System};
use sagamesh::config::{Config, RelayMode};
use sagamesh::testing::{self, Running};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, Program, wait};
use serde_json::Value;
use sqlx::PgPool;
use tokio::process::Command;
use uuid::Uuid;

use super::history::History;
use super::service::{Body, NAME, Ordered, Packed, Paid, RenewalDue, Shipped, Subscribed, service};
use crate::memory;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/aged-flows");
const OBSERVER_DATABASE: &str = "read_model";
const PATIENCE: Duration = Duration::from_secs(120);
const SAMPLE_EVERY: Duration = Duration::from_millis(5);

pub(super) struct AgedMesh {
    pub(super) observer: ChildProcess,
    service: Running,
    database: PgPool,
    read_model: PgPool,
    nats: Nats,
    _postgres: Postgres,
}

/// The time and the memory that one command took.
pub(super) struct Run {
    pub(super) seconds: f64,
    pub(super) peak_mib: f64,
}

/// Three flows that the service and the observer have really handled. The rows of the history are modelled on theirs.
struct Samples {
    new: Uuid,
    renewed: Uuid,
    purchase: Uuid,
}

impl AgedMesh {
    pub(super) async fn start(history: &History) -> anyhow::Result<Self> {
        let options = PostgresOptions::new().setting("shared_buffers", "512MB").setting("max_wal_size", "4GB");
        let postgres = Postgres::start(options).await?;
        let nats = Nats::start(NatsOptions::new().default_sync()).await?;
        for name in [NAME, OBSERVER_DATABASE] {
            postgres.create_role_database(name, name).await?;
        }
        let service_url = postgres.url_for(NAME, NAME);
        let observer_url = postgres.url_for(OBSERVER_DATABASE, OBSERVER_DATABASE);
        testing::migrate(&service(), &service_url).await?;
        let read_model = PgPool::connect(&observer_url).await?;
        sqlx::migrate!("../migrations/observer").run(&read_model).await?;
        let mut jetstream = jetstream::new(nats.admin().await?);
        jetstream.set_timeout(PATIENCE);
        fill::events(history, &jetstream, &read_model).await?;
        let database = PgPool::connect(&service_url).await?;
        fill::service(history, &database).await?;

        // The consumer starts after the history.
        meshctl(&nats, &["streams", "apply"]).await?;
        let mut config = Config::new(service_url.parse().map_err(anyhow::Error::msg)?, nats.url());
        config.process.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config.relay = RelayMode::Inside;
        let service = Running::start(service(), config).await?;
        let observer = Program::new("observer", std::env::current_exe()?)
            .args(["meshctl", "observer", "--listen", "127.0.0.1:0"])
            .clear_env()
            .current_dir(PROJECT)
            .env("MESH_NATS_URL", nats.url())
            .env("OBSERVER_DATABASE_URL", observer_url);
        let mesh =
            Self { observer: ChildProcess::spawn(observer)?, service, database, read_model, nats, _postgres: postgres };
        fill::flows(history, &mesh.run_samples().await?, &mesh.read_model).await?;
        Ok(mesh)
    }

    pub(super) async fn stop(self) -> anyhow::Result<()> {
        self.service.stop().await
    }

    async fn run_samples(&self) -> anyhow::Result<Samples> {
        let [new, renewed, purchase] = std::array::from_fn(|_| Body::priced(System.draw_id()));
        self.service.publish(&[Ordered(purchase)]).await?;
        self.service.publish(&[Paid(purchase)]).await?;
        self.service.publish(&[Packed(purchase)]).await?;
        self.service.publish(&[Shipped(purchase)]).await?;
        self.service.publish(&[Subscribed(new)]).await?;
        self.service.publish(&[Subscribed(renewed)]).await?;
        self.service.publish(&[RenewalDue(renewed)]).await?;
        self.until_observed(purchase.id, "shipped", None).await?;
        self.until_observed(new.id, "subscribed", Some("scheduled")).await?;
        self.until_observed(renewed.id, "renewal_due", Some("scheduled")).await?;
        Ok(Samples { new: new.id, renewed: renewed.id, purchase: purchase.id })
    }

    /// Gives each of these subscriptions a renewal that becomes a dead letter.
    pub(super) async fn fail_renewals(&self, flows: &BTreeSet<Uuid>) -> anyhow::Result<()> {
        for id in flows {
            self.service.publish(&[RenewalDue(Body { id: *id, cents: 0 })]).await?;
        }
        let recorded = wait::until("the dead letters", PATIENCE, || async {
            let query = sqlx::query_scalar::<_, i64>("select count(*) from mesh.dead_letter");
            match query.fetch_one(&self.database).await {
                Ok(count) if count == flows.len() as i64 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        Ok(recorded.await?)
    }

    async fn until_observed(&self, flow_id: Uuid, last_event: &str, cause: Option<&str>) -> anyhow::Result<()> {
        let expected = (format!("{NAME}.{last_event}"), cause.map(str::to_owned));
        let observed = wait::until("the observer's view of a flow", PATIENCE, || async {
            let query = sqlx::query_as::<_, (String, Option<String>)>(
                "select last_event, cause from observer.flow join observer.category on id = category where flow_id = $1",
            );
            match query.bind(flow_id).fetch_one(&self.read_model).await {
                Ok(found) if found == expected => Ok(()),
                other => Err(format!("{other:?} instead of {expected:?}")),
            }
        });
        observed.await.with_context(|| self.observer.log_tail(20))
    }

    pub(super) async fn meshctl(&self, arguments: &[&str]) -> anyhow::Result<(Run, Value)> {
        meshctl(&self.nats, arguments).await
    }
}

/// Runs this program as `meshctl`, and returns what it took and the JSON that it printed.
async fn meshctl(nats: &Nats, arguments: &[&str]) -> anyhow::Result<(Run, Value)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("meshctl").args(arguments).arg("--json").current_dir(PROJECT);
    command.env_clear().env("MESH_NATS_URL", nats.url()).stdin(Stdio::null()).stdout(Stdio::piped());
    let begun = Instant::now();
    let child = command.kill_on_drop(true).spawn()?;
    let pid = child.id().context("meshctl has no process id")?;
    let mut ended = std::pin::pin!(child.wait_with_output());
    let mut peak_mib = 0.0;
    // The kernel keeps a process's peak only while it runs.
    let output = loop {
        match tokio::time::timeout(SAMPLE_EVERY, &mut ended).await {
            Ok(output) => break output?,
            Err(_) => peak_mib = memory::peak_of(pid).unwrap_or(peak_mib),
        }
    };
    let run = Run { seconds: begun.elapsed().as_secs_f64(), peak_mib };
    let printed = serde_json::from_slice(&output.stdout);
    Ok((run, printed.with_context(|| format!("meshctl {} ended with {}", arguments.join(" "), output.status))?))
}
