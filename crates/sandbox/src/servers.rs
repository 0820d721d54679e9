//! Starts the private servers of a replay, and a fresh mesh on them for each run.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use capture::Missing;
use capture::builds::DIGEST_VARIABLE;
use capture::protocol::SANDBOX_DATABASE_VARIABLE;
use cli_base::output::say;
use client::broker::Broker;
use client::state_dir::{RunLock, StateDir};
use client::target::{DevRecord, NatsRecord, Target};
use futures_util::future::try_join_all;
use project::nats::Declaration;
use project::permissions::OPERATOR;
use project::programs::{self, Launch};
use project::{Project, Service, digest};
use sagamesh_testkit::{Nats, NatsOptions, NatsUser, Postgres, PostgresOptions};
use serde::Serialize;
use tempfile::TempDir;

use crate::dump::{Dump, Template};
use crate::load::Load;
use crate::network::{Isolation, Network, Passage};
use crate::ports::Port;
use crate::replica::{Plan, Replica, probes};
use crate::stepped::SteppedMesh;
use crate::users::{Roles, nats_users, postgres_name};

const RELOADED_WITHIN: std::time::Duration = std::time::Duration::from_secs(60);
/// The NATS user that publishes captured events. No service can have this name.
const INJECTOR: &str = "meshctl-replay";
/// The least `max_connections`. In a small project, it leaves room for those that `dev add` brings.
const CONNECTIONS_MIN: usize = 200;
/// The connections beside those of the services: the observer's, the superuser's and a developer's own.
const OTHER_CONNECTIONS: usize = 30;

/// The options of a PostgreSQL that has connections for this many replicas of each service.
pub fn postgres_options(project: &Project, replicas: usize) -> PostgresOptions {
    let of_services: usize = project.services.iter().map(|service| service.connections_max() as usize).sum();
    let connections = (of_services * replicas + OTHER_CONNECTIONS).max(CONNECTIONS_MIN);
    PostgresOptions::new().setting("max_connections", connections.to_string())
}

/// The resources that all runs of a replay share. Its processes end when it is dropped, or when this process exits in any way.
#[derive(Debug)]
pub struct Servers {
    postgres: Option<Postgres>,
    network: Network,
    /// Lets the services reach PostgreSQL.
    _to_postgres: Option<Passage>,
    /// Lets them reach the NATS server of the current mesh.
    _to_nats: Option<Passage>,
    /// The restored dumps, by service.
    templates: BTreeMap<String, Template>,
    launches: Vec<Launch>,
    declaration: Declaration,
    loads: Vec<Load>,
    inputs: BTreeMap<String, Inputs>,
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

/// The code and the rows with which one service runs.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// The digest of its sources.
    pub digest: String,
    /// Its name, and a digest of the files that fill its database if there are any.
    pub start: String,
    /// Whether its database is restored from a dump.
    pub has_dump: bool,
    /// The parts of that dump which its database lacks.
    pub not_restored: Vec<Missing>,
}

impl Servers {
    /// Builds or finds the project's programs, starts PostgreSQL if a service has a database, and restores the dumps.
    pub async fn start(
        project: &Project,
        build: bool,
        dumps: &[Dump],
        loads: &[Load],
        isolation: &Isolation,
    ) -> anyhow::Result<Self> {
        let declaration = project.declaration()?;
        let network = isolation.network().await?;
        let launches = if build { programs::build(project).await? } else { programs::find(project).await? };
        for service in &project.services {
            network.let_out_to_mocks(service)?;
            for name in service.addresses_left_out() {
                say(format_args!(
                    "{} does not get {name} in a sandbox; `replay_env` in mesh.toml can set it",
                    service.name
                ));
            }
        }
        // The data does not outlive this process, so fsync is unnecessary.
        let mut options = postgres_options(project, 1).without_fsync();
        if !dumps.is_empty() {
            // A production database can be larger than this machine's memory.
            options = options.on_disk();
        }
        let postgres = match project.services.iter().any(|service| service.database) {
            true => Some(Postgres::start(options).await?),
            false => None,
        };
        let inputs = project.services.iter().map(|it| Ok((it.name.clone(), Inputs::of(it, dumps, loads)?)));
        let mut servers = Self {
            inputs: inputs.collect::<anyhow::Result<_>>()?,
            postgres,
            network,
            _to_postgres: None,
            _to_nats: None,
            templates: BTreeMap::new(),
            launches,
            declaration,
            loads: loads.to_vec(),
            directory: sagamesh_testkit::scratch::dir("replay")?,
            runs: 0,
            mark: cli_base::clock::draw_id().as_u128() as u32,
        };
        if let Some(postgres) = &servers.postgres {
            servers._to_postgres = servers.network.let_out(postgres.address())?;
            // A service loads its captured rows itself, without triggers and foreign keys.
            postgres.execute("grant set on parameter session_replication_role to public").await?;
            for dump in dumps {
                let template =
                    dump.restore(postgres, &servers.template(dump.service()), servers.directory.path()).await?;
                if let Some(inputs) = servers.inputs.get_mut(dump.service()) {
                    inputs.not_restored.clone_from(&template.not_restored);
                }
                servers.templates.insert(dump.service().to_owned(), template);
            }
        }
        Ok(servers)
    }

    /// The code and the rows of each service.
    pub fn inputs(&self) -> &BTreeMap<String, Inputs> {
        &self.inputs
    }

    /// Starts a mesh with an empty stream and fresh databases. The previous mesh must have been dropped.
    pub async fn open(&mut self) -> anyhow::Result<SteppedMesh> {
        self.runs += 1;
        let injector = NatsUser::new(INJECTOR).publish(["evt.>"]).subscribe(["_INBOX.>"]);
        let users = nats_users(&self.declaration.users).into_iter().chain([injector]);
        let nats = Nats::start(NatsOptions::new().default_sync().users(users).tokens()).await?;
        self._to_nats = self.network.let_out(nats.address())?;
        // Do not report a lost connection: this process stops the server itself.
        let operator =
            Broker::connect_with(&Target::of_run(record(&nats, &[])?, "the sandbox"), OPERATOR, || ()).await?;
        let applied = deploy::apply(&operator, &self.declaration).await.context("cannot apply nats/")?;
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
        mesh.restored = self.inputs.iter().filter(|(_, it)| it.has_dump).map(|(name, _)| name.clone()).collect();
        if let Some(postgres) = &self.postgres {
            for load in &self.loads {
                load.run(
                    postgres,
                    &postgres.url_for(&self.roles(&load.service).owner, &self.database(&load.service, self.runs)),
                )
                .await?;
            }
        }
        Ok(mesh)
    }

    /// As [`Servers::open`], but PostgreSQL counts the use of tables only once the services are ready. A session reports its
    /// counters late, so what a service reads as it starts would pass for a part of its first step.
    pub async fn open_to_count_steps(&mut self) -> anyhow::Result<SteppedMesh> {
        self.count_usage("off").await?;
        let mesh = self.open().await?;
        self.count_usage("on").await?;
        Ok(mesh)
    }

    async fn count_usage(&self, setting: &str) -> anyhow::Result<()> {
        let Some(postgres) = &self.postgres else { return Ok(()) };
        postgres.execute(&format!("alter system set track_counts = {setting}")).await?;
        postgres.execute("select pg_reload_conf()").await?;
        // The server has told all sessions by the time that it starts one with the new setting.
        let check = format!("select 1 / (current_setting('track_counts') = '{setting}')::integer");
        Ok(sagamesh_testkit::wait::until("the new setting", RELOADED_WITHIN, || postgres.execute(&check)).await?)
    }

    /// The streams and consumers that each mesh gets.
    pub fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    /// The services whose tables neither a dump nor `--load` fills.
    pub fn services_without_rows(&self) -> Vec<Service> {
        let services = self.launches.iter().map(|launch| launch.service.clone());
        services.filter(|service| self.inputs[&service.name].start == service.name).collect()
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
            network: self.network.clone(),
        };
        plan.env.push((DIGEST_VARIABLE.into(), self.inputs[name].digest.clone().into()));
        if let Some(postgres) = self.postgres.as_ref().filter(|_| launch.service.database) {
            let previous = self.database(name, self.runs - 1);
            let database = self.database(name, self.runs);
            postgres.execute(&format!("drop database if exists {previous} with (force)")).await?;
            let Roles { owner, serving } = self.roles(name);
            match self.templates.get(name) {
                Some(template) => template.copy(postgres, &database).await?,
                None => postgres.create_role_database(&owner, &database).await?,
            }
            let serving_url = postgres.url_for(&serving, &database);
            plan.database_url = Some(postgres.url_for(&owner, &database));
            plan.env.push((SANDBOX_DATABASE_VARIABLE.into(), database.into()));
            plan.migrate_relay().await?;
            if self.runs == 1 {
                plan.check_sandbox_database().await?;
            }
            plan.migrate_own().await?;
            plan.database_url = Some(serving_url);
        }
        let port = Port::take(None)?;
        if let Some(sidecar) = plan.sidecar(&port)? {
            return Ok((sidecar.begin(Port::take(None)?)?, Some(plan.begin(port)?)));
        }
        // Use `relay`, because `serve` would answer the replay requests meant for the service.
        let relay = plan.relay("relay")?.map(|relay| relay.begin(Port::take(None)?)).transpose()?;
        Ok((plan.begin(port)?, relay))
    }

    fn roles(&self, service: &str) -> Roles {
        match self.templates.get(service) {
            Some(template) => template.roles.clone(),
            None => Roles { owner: postgres_name(service), serving: postgres_name(service) },
        }
    }

    fn database(&self, service: &str, run: u64) -> String {
        // PostgreSQL would cut a name of more than 63 bytes.
        format!("{service:.44}_{run}_{:08x}", self.mark)
    }

    /// The database into which a service's dump is restored once. Each run gets a copy.
    fn template(&self, service: &str) -> String {
        format!("{service:.44}_dump_{:08x}", self.mark)
    }

    /// Makes the mesh discoverable by other commands, like a `dev` run, until the returned lock is dropped.
    pub async fn announce(&self, mesh: &SteppedMesh) -> anyhow::Result<(RunningSandbox, RunLock)> {
        let state_dir = self.directory.path().to_owned();
        let record = record(&mesh.nats, &mesh.replicas)?;
        let lock = StateDir::new(&state_dir).lock().await?;
        lock.publish(&record)?;
        Ok((RunningSandbox { state_dir, record }, lock))
    }
}

impl Inputs {
    fn of(service: &Service, dumps: &[Dump], loads: &[Load]) -> anyhow::Result<Self> {
        let name = &service.name;
        // SQL for `--load` may lie in the service's directory, and is none of its code.
        let not_code = Vec::from_iter(loads.iter().filter_map(|load| load.file.canonicalize().ok()));
        let files = dumps.iter().map(|dump| &dump.0).chain(loads).filter(|file| file.service == *name);
        let files = files.map(Load::fingerprint).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Self {
            digest: service.digest(&not_code),
            start: if files.is_empty() { name.clone() } else { format!("{name} on {}", digest::of_parts(files)) },
            has_dump: dumps.iter().any(|dump| dump.service() == name),
            not_restored: Vec::new(),
        })
    }
}

fn record(nats: &Nats, replicas: &[Replica]) -> anyhow::Result<DevRecord> {
    let services = replicas.iter().map(|replica| (replica.service().to_owned(), vec![replica.record()])).collect();
    let operator_creds = nats.creds_file(OPERATOR)?.to_owned();
    let nats = NatsRecord { url: nats.url(), monitor_url: nats.monitor_url(), operator_creds };
    Ok(DevRecord { pid: std::process::id(), nats, services, observer: None })
}
