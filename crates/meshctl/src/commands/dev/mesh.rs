//! Runs a complete mesh as child processes: NATS, PostgreSQL and the services.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Context;
use cli_base::output::say;
use client::broker::Broker;
use client::declarations::Submission;
use client::target::{DevRecord, NatsRecord, ObserverRecord, Target};
use deploy::Folders;
use explore::DemoSandbox;
use futures_util::future::try_join_all;
use project::permissions::{self, OBSERVER, OPERATOR};
use project::programs::{self, Launch};
use project::{Project, accounts};
use sagamesh_testkit::{Nats, NatsOptions, Postgres};
use sandbox::network::{Network, Passage};
use sandbox::ports::Port;
use sandbox::replica::{FOR_EVER, Plan, Replica, drain, probes};
use sandbox::servers;
use sandbox::users::{create_database, nats_users, postgres_name};

use super::home::Home;
use super::seed;

/// The variables of a `dev add`. Its project needs them, for example to find the virtual environment that is active there.
pub(super) type Shell = Vec<(OsString, OsString)>;

/// How to run a mesh.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    /// The data directory; `None` for temporary data.
    pub(crate) data: Option<PathBuf>,
    /// The directory of the services' logs.
    pub(crate) logs: PathBuf,
    /// The number of processes of each service.
    pub(crate) replicas: usize,
    /// The folder `nats/`, and those of other teams.
    pub(crate) declaration: Folders,
    /// Whether to build the services first, where that is possible.
    pub(crate) build: bool,
    /// Whether to send the project's seed requests.
    pub(crate) seed: bool,
    /// Set for the demo requests of `explore`.
    pub(crate) exploring: Option<DemoSandbox>,
}

/// A running mesh. Its processes end when it is dropped or this process ends, even by a crash.
#[derive(Debug)]
pub(crate) struct DevMesh {
    // The services are dropped before the servers that they talk to.
    replicas: Vec<Replica>,
    nats: Nats,
    postgres: Postgres,
    home: Home,
    operator_creds: PathBuf,
    /// Let the services reach the servers, if they have a network of their own.
    passages: Vec<Passage>,
}

impl DevMesh {
    /// Starts a project and returns when every service is ready.
    ///
    /// # Errors
    /// When a build, a server, a migration or a service fails; the error has the end of its log.
    pub(crate) async fn start(project: &Project, options: &Options) -> anyhow::Result<Self> {
        let submission = Submission::of_run(project, &options.declaration.dir)?;
        let launches = if options.build { programs::build(project).await? } else { programs::find(project).await? };
        let home = Home::open(options.data.as_deref(), &options.logs)?;
        say("starting nats-server and PostgreSQL");
        let (nats_options, postgres_options) =
            home.server_options(servers::postgres_options(project, options.replicas))?;
        let nats_options = with_users(nats_options, project, &submission);
        let (nats, postgres) = tokio::try_join!(Nats::start(nats_options), Postgres::start(postgres_options))?;
        let operator_creds = nats.creds_file(OPERATOR)?.to_owned();
        let mut mesh = Self { replicas: Vec::new(), nats, postgres, home, operator_creds, passages: Vec::new() };
        if let Some(DemoSandbox { network, .. }) = &options.exploring {
            mesh.passages.extend(network.let_out(mesh.nats.address())?);
            mesh.passages.extend(network.let_out(mesh.postgres.address())?);
        }
        mesh.declare(&submission).await?;
        mesh.start_services(launches, None, options).await?;
        mesh.seed(project, options).await?;
        for load in options.exploring.iter().flat_map(|sandbox| &sandbox.loads) {
            let role = postgres_name(&load.service);
            load.run(&mesh.postgres, &mesh.postgres.url_for(&role, &role)).await?;
        }
        Ok(mesh)
    }

    /// Starts the services of `other`, which are built already, with the variables of `shell`. `whole` is the run's project with
    /// `other` added to it. Only the processes of an earlier addition of `other` are stopped.
    pub(super) async fn add(
        &mut self,
        whole: &Project,
        other: &Project,
        shell: &Shell,
        options: &Options,
    ) -> anyhow::Result<()> {
        let submission = Submission::of_run(whole, &options.declaration.dir)?;
        let launches = programs::find(other).await?;
        self.nats.replace_users(&with_users(NatsOptions::new(), whole, &submission)).await?;
        self.declare(&submission).await?;
        let is_replaced =
            |replica: &Replica| other.service(replica.service()).is_ok() || whole.service(replica.service()).is_err();
        drain(&Vec::from_iter(self.replicas.iter().filter(|replica| is_replaced(replica)))).await;
        self.replicas.retain(|replica| !is_replaced(replica));
        self.start_services(launches, Some(shell), options).await?;
        self.seed(other, options).await
    }

    async fn seed(&self, project: &Project, options: &Options) -> anyhow::Result<()> {
        if !options.seed {
            return Ok(());
        }
        seed::send_once(project, &self.target(), self.home.files()).await
    }

    pub(super) async fn declare(&self, submission: &Submission) -> anyhow::Result<()> {
        let operator = Broker::connect(&self.target(), OPERATOR).await?;
        let report = deploy::install(&operator, submission).await.context("cannot apply nats/")?;
        anyhow::ensure!(
            report.applied == Some(true),
            "the existing streams cannot become what nats/ declares:\n{report}"
        );
        Ok(())
    }

    async fn start_services(
        &mut self,
        launches: Vec<Launch>,
        shell: Option<&Shell>,
        options: &Options,
    ) -> anyhow::Result<()> {
        let names: Vec<&str> = launches.iter().map(|launch| launch.service.name.as_str()).collect();
        say(format_args!("starting {}", names.join(", ")));
        let plans = try_join_all(launches.into_iter().map(|launch| self.prepare(launch, shell, options))).await?;
        let http = probes()?;
        let mut starts = Vec::new();
        for plan in plans {
            let mut relays = Vec::new();
            for index in 0..options.replicas {
                let port = Port::take(plan.launch.service.port.filter(|_| index == 0))?;
                let replica = Plan { index, ..plan.clone() };
                relays.extend(replica.sidecar(&port)?);
                starts.push(replica.start(port, &http));
            }
            if relays.is_empty() {
                relays.extend(plan.relay("serve")?);
            }
            for relay in relays {
                starts.push(relay.start(Port::take(None)?, &http));
            }
        }
        self.replicas.extend(try_join_all(starts).await?);
        Ok(())
    }

    /// Creates and migrates the service's database, if it has one.
    async fn prepare(&self, launch: Launch, shell: Option<&Shell>, options: &Options) -> anyhow::Result<Plan> {
        let name = launch.service.name.clone();
        let env = match (&options.exploring, shell) {
            (Some(sandbox), _) => launch.service.exploring_environment(self.home.files(), &sandbox.real_calls)?,
            (None, Some(shell)) => launch.service.dev_environment_in(shell.iter().cloned(), self.home.files())?,
            (None, None) => launch.service.dev_environment(self.home.files())?,
        };
        let network = options.exploring.as_ref().map_or_else(Network::default, |sandbox| sandbox.network_of(&name));
        network.let_out_to_mocks(&launch.service)?;
        let mut plan = Plan {
            env,
            launch,
            index: 0,
            is_relay: false,
            database_url: None,
            nats_url: self.nats.url(),
            nats_creds: self.nats.creds_file(&name)?.to_owned(),
            logs: self.home.logs().to_owned(),
            network,
        };
        if plan.launch.service.database {
            plan.database_url = Some(create_database(&self.postgres, &name).await?);
            plan.migrate().await?;
        }
        Ok(plan)
    }

    /// Creates the observer's database. Returns its URL and the observer's NATS credentials.
    pub(super) async fn prepare_observer(&self) -> anyhow::Result<(String, PathBuf)> {
        self.postgres.create_role_database(OBSERVER, OBSERVER).await?;
        Ok((self.postgres.url_for(OBSERVER, OBSERVER), self.nats.creds_file(OBSERVER)?.to_owned()))
    }

    /// The superuser's URL of a service's database.
    pub(crate) fn database_url(&self, service: &str) -> String {
        self.postgres.url(&postgres_name(service))
    }

    /// The contents of `dev.json`.
    pub(crate) fn record(&self, observer: Option<ObserverRecord>) -> DevRecord {
        let mut services = BTreeMap::new();
        for replica in &self.replicas {
            services.entry(replica.service().to_owned()).or_insert_with(Vec::new).push(replica.record());
        }
        let nats = NatsRecord {
            url: self.nats.url(),
            monitor_url: self.nats.monitor_url(),
            operator_creds: self.operator_creds.clone(),
        };
        DevRecord { pid: std::process::id(), nats, services, observer }
    }

    /// The mesh's addresses and credentials.
    pub(crate) fn target(&self) -> Target {
        Target::of_run(self.record(None), "the mesh of this run")
    }

    /// A service's programs and sidecars.
    pub(super) fn replicas_of<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Replica> {
        self.replicas.iter().filter(move |replica| replica.service() == service)
    }

    /// The directory of the logs.
    pub(crate) fn logs(&self) -> PathBuf {
        self.home.logs().to_owned()
    }

    /// Restarts every process that exits, and calls `changed`. Returns only on an error.
    ///
    /// # Errors
    /// When a process cannot be restarted.
    pub(crate) async fn keep_alive(&self, changed: impl Fn() -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
        let services = try_join_all(self.replicas.iter().map(|replica| replica.keep_alive(&changed)));
        tokio::try_join!(services, self.keep_nats(), self.keep_postgres()).map(drop)
    }

    async fn keep_nats(&self) -> anyhow::Result<()> {
        loop {
            let status = self.nats.process().wait_exit(FOR_EVER).await?;
            say(format_args!("nats-server ended with {status}, starting it again"));
            self.nats.restart().await?;
        }
    }

    async fn keep_postgres(&self) -> anyhow::Result<()> {
        loop {
            let status = self.postgres.process().wait_exit(FOR_EVER).await?;
            say(format_args!("PostgreSQL ended with {status}, starting it again"));
            self.postgres.restart().await?;
        }
    }

    /// Shuts down gracefully: the services finish what is in flight, then the servers stop.
    ///
    /// # Errors
    /// When a server with persistent data does not stop and has to be killed.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        drain(&Vec::from_iter(&self.replicas)).await;
        if self.home.keeps_data() {
            // Servers with temporary data need no graceful shutdown.
            self.nats.term().await?;
            self.postgres.stop().await?;
        }
        Ok(())
    }
}

/// Adds the users and accounts of a run: the declared ones, and those of its observer and of `dev publish`.
fn with_users(options: NatsOptions, project: &Project, submission: &Submission) -> NatsOptions {
    let stream = submission.declaration.stream_name();
    let mut users = submission.declaration.users.clone();
    if users.iter().all(|user| user.name != OBSERVER) {
        users.push(permissions::observer(stream));
    }
    users.push(super::publish::user());
    // A reload cannot change permissions, and may bring a service its first event or subscriber.
    for user in users.iter_mut().filter(|user| project.library_services().any(|it| it.name == user.name)) {
        permissions::extend_to_every_role(user, stream);
    }
    options.users(nats_users(&users)).accounts(accounts::of_users(&users)).tokens()
}
