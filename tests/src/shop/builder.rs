//! Configures and starts a shop.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use sagamesh_testkit::{AdjustableClock, NatsOptions, PostgresOptions, Smtp};

use super::logs::Logs;
use super::mails;
use super::migration;
use super::replica::{Environment, Handling, Role};
use super::servers::{Declarations, Layout};
use super::{Bed, LibraryProject, Mails, Replica, Servers, Service, Shop};

/// How long one request of a client may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(30);
/// How long a process may take to exit after SIGTERM: its drain time plus a margin.
pub(super) const END_LIMIT: Duration = Duration::from_secs(40);
/// The limit that replaces both limits in a [lenient](ShopBuilder::lenient) shop.
const HANG: Duration = Duration::from_secs(120);
/// Longer than any injected fault, so that a slow test never cancels an order.
const FLOW_DEADLINE_SECONDS: &str = "3600";
/// The size of a [small pool](ShopBuilder::small_pools). Three handlers can run at a time.
const SMALL_POOL: &str = "5";

/// The configuration of a shop that has not been started.
#[derive(Debug)]
pub struct ShopBuilder {
    bed: Bed,
    name: String,
    replicas: usize,
    mailing: usize,
    machine_clocks: bool,
    request_limit: Duration,
    end_limit: Duration,
    expiring_leases: bool,
    small_pools: bool,
    library: Option<LibraryProject>,
    layout: Layout,
    declarations: Declarations,
    environment: Vec<(String, String)>,
}

impl ShopBuilder {
    pub(super) fn new(bed: Bed, name: impl Into<String>) -> ShopBuilder {
        ShopBuilder {
            bed,
            name: name.into(),
            replicas: 1,
            mailing: 0,
            machine_clocks: false,
            request_limit: REQUEST_LIMIT,
            end_limit: END_LIMIT,
            expiring_leases: false,
            small_pools: false,
            library: None,
            layout: Layout::default(),
            declarations: Declarations::default(),
            environment: Vec::new(),
        }
    }

    /// Sets the number of processes of each service.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> ShopBuilder {
        self.replicas = replicas;
        self
    }

    /// Gives each service a PostgreSQL server of its own.
    #[must_use]
    pub fn own_postgres(mut self) -> ShopBuilder {
        self.layout.own_postgres = true;
        self
    }

    /// Puts proxies between each service and its servers.
    #[must_use]
    pub fn linked(mut self) -> ShopBuilder {
        self.layout.linked = true;
        self
    }

    /// Uses mutual TLS on every connection, and mounts each service's credentials as Kubernetes does.
    #[must_use]
    pub fn secured(mut self) -> ShopBuilder {
        self.layout.secured = true;
        self
    }

    /// Runs a cluster of three nats-servers, with everything replicated to each.
    #[must_use]
    pub fn clustered(mut self) -> ShopBuilder {
        self.layout.clustered = true;
        self
    }

    /// Runs a [cluster](Self::clustered) behind [proxies](Self::linked), and starts the replicas of each service on different
    /// servers.
    #[must_use]
    pub fn spread(mut self) -> ShopBuilder {
        self.layout.spread = true;
        self.clustered().linked()
    }

    /// Gives each service a NATS account of its own.
    #[must_use]
    pub fn separate_accounts(mut self) -> ShopBuilder {
        self.layout.separate_accounts = true;
        self
    }

    /// Starts the nats-server with these options; the users are those of the shop.
    #[must_use]
    pub fn nats(mut self, options: NatsOptions) -> ShopBuilder {
        self.layout.nats = options;
        self
    }

    /// Starts PostgreSQL with these options.
    #[must_use]
    pub fn postgres(mut self, options: PostgresOptions) -> ShopBuilder {
        self.layout.postgres = options;
        self
    }

    /// Keeps the servers' files on disk, and makes PostgreSQL flush at every commit. Only tests of disk faults need this.
    #[must_use]
    pub fn durable(mut self) -> ShopBuilder {
        self.layout.durable = true;
        self
    }

    /// Makes [`Replica::put_clock`] skew the time of the whole process, including its libraries, instead of only the service's
    /// injected clock.
    #[must_use]
    pub fn machine_clocks(mut self) -> ShopBuilder {
        self.machine_clocks = true;
        self
    }

    /// Waits for a reply, and for the exit of a process, until it can only be a hang.
    #[must_use]
    pub fn lenient(mut self) -> ShopBuilder {
        self.request_limit = HANG;
        self.end_limit = HANG;
        self
    }

    /// Expires the leases of a process that has ended before its successor starts, so that no test waits for them. Each service
    /// must have one replica, because the database does not show whose a session is.
    #[must_use]
    pub fn expiring_leases(mut self) -> ShopBuilder {
        self.expiring_leases = true;
        self
    }

    /// Gives each process few database connections. Every new connection makes PostgreSQL load its catalogue and plan each statement
    /// again, which is much of the processor time of a short test.
    #[must_use]
    pub fn small_pools(mut self) -> ShopBuilder {
        self.small_pools = true;
        self
    }

    /// Runs this many processes of the notifications service, which sends mails to customers.
    #[must_use]
    pub fn mailing(mut self, replicas: usize) -> ShopBuilder {
        self.mailing = replicas;
        self.declarations.mailing = replicas > 0;
        self
    }

    /// Sets how long the server waits for an acknowledgement before it redelivers. Services accept no less than ten seconds.
    #[must_use]
    pub fn ack_wait(mut self, ack_wait: Duration) -> ShopBuilder {
        self.declarations.ack_wait = Some(ack_wait);
        self
    }

    /// Takes `mesh.key_order` from the consumers, as in a project from before that setting.
    #[must_use]
    pub fn without_key_order(mut self) -> ShopBuilder {
        self.declarations.without_key_order = true;
        self
    }

    /// Lets nothing expire for ten years: streams and buckets have no `max_age`, and the databases keep their rows for the
    /// longest time that can be configured.
    #[must_use]
    pub fn long_lived(mut self) -> ShopBuilder {
        self.declarations.without_max_age = true;
        self
    }

    /// Takes the declarations and the users from this folder instead of `nats/`.
    #[must_use]
    pub fn declared_in(mut self, folder: PathBuf) -> ShopBuilder {
        self.declarations.folder = Some(folder);
        self
    }

    /// Runs this project's services instead of those in Rust. [`Workload`](super::Workload) and the checker do not know them.
    #[must_use]
    pub fn on_library(mut self, project: &LibraryProject) -> ShopBuilder {
        self.library = Some(project.clone());
        self.declared_in(project.folder.join("nats"))
    }

    /// Starts from what [`Shop::save`] wrote, instead of from empty servers.
    #[must_use]
    pub fn restored_from(mut self, archive: PathBuf) -> ShopBuilder {
        self.layout.archive = Some(archive);
        self
    }

    /// Sets an environment variable for every service.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> ShopBuilder {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Starts everything and waits until every service is ready.
    ///
    /// # Errors
    /// When something does not start.
    pub async fn start(self) -> Result<Shop> {
        ensure!(self.replicas == 1 || !self.expiring_leases, "the leases of a running replica would expire too");
        let logs = Logs::create(self.bed, &self.name)?;
        let servers = Servers::start(&self.layout, &self.declarations).await?;
        let [orders, payments, inventory] = Service::ALL.map(|service| self.migrate(service, &servers, &logs));
        tokio::try_join!(orders, payments, inventory)?;
        let replicas = try_join_all(Service::ALL.map(|service| self.service(service, &servers, &logs)));
        let (replicas, mails) = tokio::try_join!(replicas, self.mails(&servers, &logs))?;
        let replicas: BTreeMap<_, _> = Service::ALL.into_iter().zip(replicas).collect();
        let http = reqwest::Client::builder().timeout(self.request_limit).build()?;
        let record = Mutex::default();
        let expected = Mutex::default();
        let answers = Mutex::default();
        let names = AtomicU64::new(1);
        let turns = Default::default();
        let shop = Shop {
            replicas,
            mails,
            servers,
            http,
            record,
            expected,
            answers,
            drop_replies_from: Mutex::default(),
            names,
            turns,
            logs,
        };
        shop.ready().await?;
        Ok(shop)
    }

    async fn service(&self, service: Service, servers: &Servers, logs: &Logs) -> Result<Vec<Replica>> {
        if let Some(project) = &self.library {
            return project.launch(service, self.replicas, servers, logs);
        }
        let mut environment = servers.environment(service)?;
        environment.push(("ORDERS_FLOW_DEADLINE_SECONDS".to_owned(), FLOW_DEADLINE_SECONDS.to_owned()));
        if self.small_pools {
            environment.push(("MESH_DATABASE_CONNECTIONS_MAX".to_owned(), SMALL_POOL.to_owned()));
        }
        if self.declarations.without_max_age {
            let retentions = ["MESH_IDEMPOTENCY_RETENTION_DAYS", "MESH_OUTBOX_SENT_RETENTION_DAYS"];
            environment.extend(retentions.map(|name| (name.to_owned(), "3650".to_owned())));
        }
        self.launch_all(service.name(), self.replicas, &environment, servers, logs).await
    }

    async fn mails(&self, servers: &Servers, logs: &Logs) -> Result<Option<Mails>> {
        if self.mailing == 0 {
            return Ok(None);
        }
        let smtp = Smtp::start().await?;
        let mut environment = servers.nats_environment(mails::SERVICE)?;
        environment.extend(mails::environment(&smtp));
        let replicas = self.launch_all(mails::SERVICE, self.mailing, &environment, servers, logs).await?;
        Ok(Some(Mails::new(replicas, smtp)))
    }

    async fn launch_all(
        &self,
        service: &'static str,
        count: usize,
        environment: &Environment,
        servers: &Servers,
        logs: &Logs,
    ) -> Result<Vec<Replica>> {
        let mut replicas = Vec::new();
        for index in 0..count {
            let launch = async { self.launch(service, index, environment.clone(), servers, logs) };
            replicas.push(servers.at_home(service, index, launch).await?);
        }
        if self.layout.spread {
            servers.verify_spread(service, count, self.layout.separate_accounts.then_some(service)).await?;
        }
        Ok(replicas)
    }

    fn launch(
        &self,
        service: &'static str,
        index: usize,
        mut environment: Environment,
        servers: &Servers,
        logs: &Logs,
    ) -> Result<Replica> {
        let name = format!("{service}-{index}");
        let log = logs.file(&name);
        let fixed = [("MESH_LISTEN", "127.0.0.1:0"), ("MESH_LOG_FORMAT", "json")];
        environment.extend(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())));
        environment.extend(self.environment.iter().cloned());
        let clock = self.machine_clocks.then(|| AdjustableClock::new(log.with_extension("clock"))).transpose()?;
        let leased = Service::ALL.into_iter().find(|leased| self.expiring_leases && leased.name() == service);
        let leases_in = leased.map(|service| servers.superuser_url(service));
        let handling = Handling { role: Role::Service, machine_clock: clock, end_limit: self.end_limit, leases_in };
        Ok(Replica::start(service, name, PathBuf::from(self.bed.program), log, environment, handling))
    }

    async fn migrate(&self, service: Service, servers: &Servers, logs: &Logs) -> Result<()> {
        if let Some(project) = &self.library {
            return project.migrate(service, servers, logs).await;
        }
        let log = logs.file(&format!("{service}-migrate"));
        migration::run(self.bed.program.as_ref(), &[service.name()], &servers.environment(service)?, &log).await
    }
}
