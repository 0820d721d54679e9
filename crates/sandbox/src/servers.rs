//! Starts the private servers of a replay, and a fresh mesh on them for each run.

use std::path::PathBuf;
use std::process::Stdio;
use std::str::FromStr;

use anyhow::Context;
use cli_base::outcome::Failure;
use cli_base::output::say;
use client::broker::Broker;
use client::state_dir::{RunLock, StateDir};
use client::target::{DevRecord, NatsRecord, Target};
use futures_util::future::try_join_all;
use project::Project;
use project::nats::Declaration;
use project::permissions::OPERATOR;
use project::programs::{self, Launch};
use replay::protocol::SANDBOX_DATABASE_VARIABLE;
use serde::Serialize;
use tempfile::TempDir;
use testkit::{Nats, NatsOptions, NatsUser, Postgres, PostgresOptions};

use crate::ports::Port;
use crate::replica::{Plan, Replica, probes};
use crate::stepped::SteppedMesh;
use crate::users::{nats_users, postgres_name};

/// The NATS user that publishes captured events. No service can have this name.
const INJECTOR: &str = "meshctl-replay";

/// SQL for the database of a service.
#[derive(Debug, Clone)]
pub struct Load {
    service: String,
    file: PathBuf,
}

/// The resources that all runs of a replay share. Its processes end when it is dropped, or when this process exits in any way.
#[derive(Debug)]
pub struct Servers {
    postgres: Option<Postgres>,
    launches: Vec<Launch>,
    declaration: Declaration,
    loads: Vec<Load>,
    /// Logs, and the files of the services.
    directory: TempDir,
    runs: u64,
    /// A random part of each database's name, by which a service tells that database from a real one.
    mark: u32,
}

/// A sandbox that stays up.
#[derive(Debug, Serialize)]
pub struct RunningSandbox {
    /// The folder through which other commands find it.
    pub state_dir: PathBuf,
    /// The addresses of its servers and services.
    #[serde(flatten)]
    pub record: DevRecord,
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, file) = text.split_once('=').ok_or("expected SERVICE=FILE.sql")?;
        Ok(Self { service: service.to_owned(), file: file.into() })
    }
}

impl Load {
    /// Fails with a usage error unless the service has a database and the file can be read.
    pub fn check(&self, project: &Project) -> anyhow::Result<()> {
        if !project.service(&self.service)?.database {
            return Err(Failure::usage(format!("--load: {} has no database", self.service)));
        }
        let readable = std::fs::File::open(&self.file).map(drop);
        readable.map_err(|error| Failure::usage(format!("cannot read {}: {error}", self.file.display())))
    }

    /// Runs the SQL file with psql, so that pg_dump output works unchanged.
    async fn run(&self, postgres: &Postgres, url: &str) -> anyhow::Result<()> {
        let mut psql = tokio::process::Command::new(postgres.programs().join("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--single-transaction", "--dbname", url]);
        psql.arg("--file").arg(&self.file).env_clear().env("PGCLIENTENCODING", "UTF8");
        let ended = psql.stdin(Stdio::null()).kill_on_drop(true).output().await.context("cannot run psql")?;
        if ended.status.success() {
            return Ok(());
        }
        Err(Failure::usage(format!("--load {}: {}", self.service, String::from_utf8_lossy(&ended.stderr).trim_end())))
    }
}

impl Servers {
    /// Builds or finds the project's programs, and starts PostgreSQL if a service has a database.
    pub async fn start(project: &Project, build: bool, loads: &[Load]) -> anyhow::Result<Self> {
        let declaration = project.declaration()?;
        let launches = if build { programs::build(project).await? } else { programs::find(project).await? };
        for service in &project.services {
            for name in service.addresses_left_out() {
                say(format_args!(
                    "{} does not get {name} in a sandbox; `replay_env` in mesh.toml can set it",
                    service.name
                ));
            }
        }
        // The data does not outlive this process, so fsync is unnecessary.
        let postgres = match project.services.iter().any(|service| service.database) {
            true => Some(Postgres::start(PostgresOptions::new().without_fsync()).await?),
            false => None,
        };
        Ok(Self {
            postgres,
            launches,
            declaration,
            loads: loads.to_vec(),
            directory: testkit::scratch::dir("replay")?,
            runs: 0,
            mark: cli_base::clock::draw_id().as_u128() as u32,
        })
    }

    /// Starts a mesh with an empty stream and empty databases. The previous mesh must have been dropped.
    pub async fn open(&mut self) -> anyhow::Result<SteppedMesh> {
        self.runs += 1;
        let injector = NatsUser::new(INJECTOR).publish(["evt.>"]).subscribe(["_INBOX.>"]);
        let users = nats_users(&self.declaration.users).into_iter().chain([injector]);
        let nats = Nats::start(NatsOptions::new().default_sync().users(users).tokens()).await?;
        // Do not report a lost connection: this process stops the server itself.
        let operator =
            Broker::connect_with(&Target::of_run(record(&nats, &[])?, "the sandbox"), OPERATOR, || ()).await?;
        let applied = streams::apply(&operator, &self.declaration).await.context("cannot apply nats/")?;
        anyhow::ensure!(applied.applied, "the streams cannot become what nats/ declares:\n{applied}");
        let begun = try_join_all(self.launches.iter().map(|launch| self.begin(launch, &nats))).await?;
        let (replicas, companions): (Vec<_>, Vec<_>) = begun.into_iter().unzip();
        let companions: Vec<Replica> = companions.into_iter().flatten().collect();
        // A step waits only briefly for a relay to publish, or for a program to listen.
        let http = probes()?;
        try_join_all(companions.iter().map(|companion| companion.ready(&http))).await?;
        let injector = async_nats::jetstream::new(nats.connect(INJECTOR).await?);
        let mut mesh = SteppedMesh::new(replicas, operator, injector, nats).await?;
        mesh.companions = companions;
        let names = self.launches.iter().map(|launch| &launch.service.name);
        mesh.databases = names.filter_map(|name| Some((name.clone(), self.superuser_url(name)?))).collect();
        if let Some(postgres) = &self.postgres {
            for load in &self.loads {
                load.run(
                    postgres,
                    &postgres.url_for(&postgres_name(&load.service), &self.database(&load.service, self.runs)),
                )
                .await?;
            }
        }
        Ok(mesh)
    }

    /// The streams and consumers that each mesh gets.
    pub fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    /// The services whose tables no `--load` fills.
    pub fn services_without_load(&self) -> Vec<project::Service> {
        let services = self.launches.iter().map(|launch| launch.service.clone());
        services.filter(|service| self.loads.iter().all(|load| load.service != service.name)).collect()
    }

    /// The superuser's address of a service's database in the current mesh.
    pub fn superuser_url(&self, service: &str) -> Option<String> {
        let has_database = self.launches.iter().any(|it| it.service.name == service && it.service.database);
        self.postgres.as_ref().filter(|_| has_database).map(|postgres| postgres.url(&self.database(service, self.runs)))
    }

    /// Starts the process that consumes a service's events, and its companion if it has one.
    async fn begin(&self, launch: &Launch, nats: &Nats) -> anyhow::Result<(Replica, Option<Replica>)> {
        let name = &launch.service.name;
        let files = self.directory.path().join(format!("run-{}", self.runs));
        std::fs::create_dir_all(&files).with_context(|| format!("cannot make {}", files.display()))?;
        let mut plan = Plan {
            launch: launch.clone(),
            index: 0,
            is_relay: false,
            env: launch.service.sandbox_environment(&files)?,
            database_url: None,
            nats_url: nats.url(),
            nats_creds: nats.creds_file(name)?.to_owned(),
            logs: files,
        };
        if let Some(postgres) = self.postgres.as_ref().filter(|_| launch.service.database) {
            let (previous, database) = (self.database(name, self.runs - 1), self.database(name, self.runs));
            postgres.execute(&format!("drop database if exists {previous} with (force)")).await?;
            postgres.create_role_database(&postgres_name(name), &database).await?;
            plan.database_url = Some(postgres.url_for(&postgres_name(name), &database));
            plan.env.push((SANDBOX_DATABASE_VARIABLE.into(), database.into()));
            plan.migrate_relay().await?;
            if self.runs == 1 {
                plan.check_sandbox_database().await?;
            }
            plan.migrate_own().await?;
        }
        let port = Port::take(None)?;
        if let Some(sidecar) = plan.sidecar(&port)? {
            return Ok((sidecar.begin(Port::take(None)?)?, Some(plan.begin(port)?)));
        }
        // Use `relay`, because `serve` would answer the replay requests meant for the service.
        let relay = plan.relay("relay")?.map(|relay| relay.begin(Port::take(None)?)).transpose()?;
        Ok((plan.begin(port)?, relay))
    }

    fn database(&self, service: &str, run: u64) -> String {
        // PostgreSQL would cut a name of more than 63 bytes.
        format!("{service:.44}_{run}_{:08x}", self.mark)
    }

    /// Makes the mesh discoverable by other commands, like a `dev` run, until the returned lock is dropped.
    pub async fn announce(&self, mesh: &SteppedMesh) -> anyhow::Result<(RunningSandbox, RunLock)> {
        let (state_dir, record) = (self.directory.path().to_owned(), record(&mesh.nats, &mesh.replicas)?);
        let lock = StateDir::new(&state_dir).lock().await?;
        lock.publish(&record)?;
        Ok((RunningSandbox { state_dir, record }, lock))
    }
}

fn record(nats: &Nats, replicas: &[Replica]) -> anyhow::Result<DevRecord> {
    let services = replicas.iter().map(|replica| (replica.service().to_owned(), vec![replica.record()])).collect();
    let operator_creds = nats.creds_file(OPERATOR)?.to_owned();
    let nats = NatsRecord { url: nats.url(), monitor_url: nats.monitor_url(), operator_creds };
    Ok(DevRecord { pid: std::process::id(), nats, services })
}
