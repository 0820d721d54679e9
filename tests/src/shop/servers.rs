//! Starts a shop's PostgreSQL and NATS servers, and the proxies in front of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use futures_util::future::try_join_all;
use project::accounts;
use project::nats::Declaration;
use sagamesh_testkit::{NatsOptions, NatsUser, Postgres, PostgresOptions, Proxy, wait};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tempfile::TempDir;
use tokio::sync::Mutex;
use uuid::Uuid;

use super::replica::Environment;
use super::spread::Spread;
use super::{Broker, Secrets, Service, mails, repository};

/// Which servers there are, and how they are linked.
#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    /// A PostgreSQL server for each service instead of one for all.
    pub(super) own_postgres: bool,
    /// Three nats-servers instead of one.
    pub(super) clustered: bool,
    /// A NATS account for each service.
    pub(super) separate_accounts: bool,
    /// Proxies between each service and its servers.
    pub(super) linked: bool,
    /// The replicas of a service start on different nats-servers.
    pub(super) spread: bool,
    /// Mutual TLS on every connection.
    pub(super) secured: bool,
    /// The servers keep their files on disk, and PostgreSQL flushes at every commit.
    pub(super) durable: bool,
    /// An archive from which the servers are restored at start.
    pub(super) archive: Option<PathBuf>,
    pub(super) nats: NatsOptions,
    pub(super) postgres: PostgresOptions,
}

/// Changes to the declarations in `nats/`, made before they are applied.
#[derive(Debug, Clone, Default)]
pub(super) struct Declarations {
    /// Overrides the `ack_wait` of every durable consumer.
    pub(super) ack_wait: Option<Duration>,
    /// The services with a database lack `mesh.key_order`.
    pub(super) without_key_order: bool,
    /// Also declares the consumer and buckets of the notifications service.
    pub(super) mailing: bool,
    /// No stream or bucket has a `max_age`.
    pub(super) without_max_age: bool,
    /// The folder to read instead of `nats/`.
    pub(super) folder: Option<PathBuf>,
}

impl Declarations {
    fn source(&self, name: &str) -> PathBuf {
        self.folder.clone().unwrap_or_else(|| repository("nats")).join(name)
    }
}

/// The servers of one shop.
#[derive(Debug)]
pub struct Servers {
    broker: Broker,
    postgres: BTreeMap<Service, Arc<Postgres>>,
    links: BTreeMap<Service, Links>,
    /// Proxies from the notifications service to each nats-server, if replicas are spread.
    mail_links: Vec<Proxy>,
    spread: Option<Spread>,
    secrets: BTreeMap<Service, Secrets>,
    declared: TempDir,
    /// Superuser sessions between two polls. A new session costs the server many times what the polled query does.
    idle: Mutex<BTreeMap<Service, PgConnection>>,
}

/// Proxies between one service and its servers.
#[derive(Debug)]
pub struct Links {
    /// To the database.
    pub database: Proxy,
    /// To each nats-server.
    pub nats: Vec<Proxy>,
}

impl Servers {
    /// Starts NATS, and one PostgreSQL for all services or one for each. Creates the databases, roles, stream and durable
    /// consumers.
    pub(super) async fn start(layout: &Layout, declarations: &Declarations) -> Result<Servers> {
        let declared = sagamesh_testkit::scratch::dir("nats-declarations")?;
        declare(declared.path(), declarations)?;
        let users = users(&declared.path().join("users.json"))?;
        let (postgres, broker) = tokio::try_join!(databases(layout), broker(layout, users, declared.path()))?;
        let to_each_node = || try_join_all(broker.nodes().iter().map(|node| Proxy::start(node.address())));
        let mut links = BTreeMap::new();
        for service in Service::ALL.into_iter().filter(|_| layout.linked) {
            let database = Proxy::start(address_of(&postgres, service)?).await?;
            links.insert(service, Links { database, nats: to_each_node().await? });
        }
        let spread = layout.spread.then(Spread::new);
        let mail_links = if layout.spread { to_each_node().await? } else { Vec::new() };
        let mut secrets = BTreeMap::new();
        for service in Service::ALL.into_iter().filter(|_| layout.secured) {
            let nats = broker.entry();
            let seed = nats.creds_file(service.name())?;
            let of_database = postgres.get(&service).and_then(|postgres| postgres.tls_files());
            secrets.insert(service, Secrets::of(service.name(), seed, nats.tls_files(), of_database)?);
        }
        let servers =
            Servers { broker, postgres, links, mail_links, spread, secrets, declared, idle: Mutex::default() };
        if let Some(archive) = &layout.archive {
            servers.restore(archive).await?;
        }
        Ok(servers)
    }

    /// The broker, with one user for each service as `nats/users.json` declares them.
    #[must_use]
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// The folder with the NATS declarations that were applied.
    #[must_use]
    pub fn declarations(&self) -> &Path {
        self.declared.path()
    }

    /// The Secrets that are mounted for a service.
    ///
    /// # Errors
    /// When the shop was built without TLS.
    pub fn secrets(&self, service: Service) -> Result<&Secrets> {
        self.secrets.get(&service).ok_or_else(|| anyhow!("the shop of this test was built without TLS"))
    }

    /// The PostgreSQL server of a service.
    ///
    /// # Errors
    /// Never for a service of the shop.
    pub fn postgres(&self, service: Service) -> Result<&Postgres> {
        self.postgres.get(&service).map(|postgres| &**postgres).ok_or_else(|| anyhow!("{service} has no database"))
    }

    /// The proxies between a service and its servers.
    ///
    /// # Errors
    /// When the shop was built without them.
    pub fn links(&self, service: Service) -> Result<&Links> {
        self.links.get(&service).ok_or_else(|| anyhow!("the shop of this test was built without links"))
    }

    /// The proxies between a service and each nats-server, if it has any.
    pub(super) fn nats_links(&self, service: &str) -> &[Proxy] {
        if service == mails::SERVICE {
            return &self.mail_links;
        }
        self.links.iter().find(|(linked, _)| linked.name() == service).map_or(&[], |(_, links)| &links.nats)
    }

    pub(super) fn spread(&self) -> Option<&Spread> {
        self.spread.as_ref()
    }

    /// The superuser URL of a service's database.
    #[must_use]
    pub fn superuser_url(&self, service: Service) -> String {
        self.postgres.get(&service).map(|postgres| postgres.url(service.name())).unwrap_or_default()
    }

    /// Runs a query that returns one integer in a service's database.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn count(&self, service: Service, sql: &'static str) -> Result<i64> {
        let mut session = self.session(service).await?;
        let count = sqlx::query_scalar(sql).fetch_one(&mut session).await?;
        self.idle.lock().await.insert(service, session);
        Ok(count)
    }

    /// Ends the session that polls keep open. PostgreSQL copies only a database without sessions.
    pub async fn disconnect(&self, service: Service) {
        self.idle.lock().await.remove(&service);
    }

    /// Takes the idle session of a service's database, or opens one. Unlike a pool, it fails at once while the server is down.
    async fn session(&self, service: Service) -> Result<PgConnection> {
        let idle = self.idle.lock().await.remove(&service);
        if let Some(mut session) = idle
            && session.ping().await.is_ok()
        {
            return Ok(session);
        }
        Ok(PgConnection::connect(&self.superuser_url(service)).await?)
    }

    /// Waits until a query [counts](Self::count) zero. `what` names the counted things for the error.
    ///
    /// # Errors
    /// When the count is not zero after `limit`, or the query keeps failing.
    pub async fn until_none(&self, service: Service, what: &str, sql: &'static str, limit: Duration) -> Result<()> {
        let awaited = format!("no more {what} at {service}");
        let none = wait::until(&awaited, limit, || async {
            let count = self.count(service, sql).await.map_err(|error| format!("{error:#}"))?;
            if count == 0 { Ok(()) } else { Err(format!("there are {count}")) }
        });
        Ok(none.await?)
    }

    /// Inserts `count` idempotency records that are `days` old, under the operation `of-the-past`.
    ///
    /// # Errors
    /// When the insert fails.
    pub async fn add_old_replies(&self, service: Service, count: i64, days: u32) -> Result<()> {
        let old = format!(
            "insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, created_at)
             select 'of-the-past', n::text, '', gen_random_uuid(), 201, '[]', '', now() - interval '{days} days'
             from generate_series(1, {count}) n"
        );
        self.execute(service, old).await
    }

    /// The relays of a service that currently hold leases, ordered by owner: owner, label, and number of bucket groups.
    ///
    /// # Errors
    /// When its database does not answer.
    pub async fn leases(&self, service: Service) -> Result<Vec<(Uuid, String, i64)>> {
        let mut session = self.session(service).await?;
        let held = sqlx::query_as(
            "select l.owner, coalesce(max(r.label), ''), count(*)
             from mesh.outbox_lease l left join mesh.outbox_relay r on r.owner = l.owner
             where l.owner is not null and l.expires_at > clock_timestamp() group by l.owner order by l.owner",
        )
        .fetch_all(&mut session)
        .await?;
        self.idle.lock().await.insert(service, session);
        Ok(held)
    }

    /// Runs SQL in a service's database as the superuser.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn execute(&self, service: Service, sql: String) -> Result<()> {
        let mut database = PgConnection::connect(&self.superuser_url(service)).await?;
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut database).await?;
        Ok(database.close().await?)
    }

    /// Measures how long a commit takes in a service's database. The commit writes to the WAL but to no table.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn commit_time(&self, service: Service) -> Result<Duration> {
        const CHANGE: &str = "select pg_logical_emit_message(true, 'a commit', '')";
        let mut database = PgConnection::connect(&self.superuser_url(service)).await?;
        let begun = Instant::now();
        sqlx::raw_sql(CHANGE).execute(&mut database).await?;
        let took = begun.elapsed();
        database.close().await?;
        Ok(took)
    }

    /// The ids of the events that a service has committed and not yet published.
    ///
    /// # Errors
    /// When its database does not answer.
    pub async fn unsent(&self, service: Service) -> Result<BTreeSet<Uuid>> {
        self.ids(service, "select event_id from mesh.outbox").await
    }

    /// The ids of the events that a subscriber of a service has settled.
    ///
    /// # Errors
    /// When its database does not answer.
    pub async fn settled(&self, service: Service) -> Result<BTreeSet<Uuid>> {
        self.ids(service, "select event_id from mesh.inbox").await
    }

    async fn ids(&self, service: Service, sql: &'static str) -> Result<BTreeSet<Uuid>> {
        let mut session = self.session(service).await?;
        let ids: Vec<Uuid> = sqlx::query_scalar(sql).fetch_all(&mut session).await?;
        self.idle.lock().await.insert(service, session);
        Ok(ids.into_iter().collect())
    }

    /// The environment variables with which a service reaches its servers.
    pub(super) fn environment(&self, service: Service) -> Result<Environment> {
        let name = service.name();
        let mut database_url = self.postgres(service)?.url_for(name, name);
        if let Some(links) = self.links.get(&service) {
            database_url = links.database.through(&database_url);
        }
        let mut environment = self.nats_environment(name)?;
        environment.push(("MESH_DATABASE_URL".to_owned(), database_url.clone()));
        if let Some(secrets) = self.secrets.get(&service) {
            environment.retain(|(name, _)| name != "MESH_NATS_CREDS");
            environment.extend(secrets.environment());
            if service == Service::Payments {
                // One relay gets its own database URL, as it would behind a pooler, to test that it picks up new certificates
                // too.
                environment.push(("MESH_RELAY_DATABASE_URL".to_owned(), database_url));
            }
        }
        Ok(environment)
    }

    /// The environment variables with which a service reaches NATS.
    pub(super) fn nats_environment(&self, user: &str) -> Result<Environment> {
        let url = self.nats_links(user).iter().fold(self.broker.url(), |url, link| link.through(&url));
        let creds = self.broker.entry().creds_file(user)?.display().to_string();
        let variables = [("MESH_NATS_URL", url), ("MESH_NATS_CREDS", creds)];
        Ok(variables.map(|(name, value)| (name.to_owned(), value)).into())
    }
}

fn address_of(postgres: &BTreeMap<Service, Arc<Postgres>>, service: Service) -> Result<std::net::SocketAddr> {
    postgres.get(&service).map(|postgres| postgres.address()).ok_or_else(|| anyhow!("{service} has no database"))
}

async fn databases(layout: &Layout) -> Result<BTreeMap<Service, Arc<Postgres>>> {
    let mut servers: BTreeMap<Service, Arc<Postgres>> = BTreeMap::new();
    for service in Service::ALL {
        let first = servers.values().next().cloned().filter(|_| !layout.own_postgres);
        let server = match first {
            Some(server) => server,
            None => {
                let options = layout.postgres.clone();
                let options = if layout.durable { options } else { options.without_fsync() };
                let options = if layout.secured { options.mutual_tls() } else { options };
                Arc::new(Postgres::start(options).await?)
            }
        };
        server.create_role_database(service.name(), service.name()).await?;
        servers.insert(service, server);
    }
    Ok(servers)
}

async fn broker(layout: &Layout, users: Vec<NatsUser>, declared: &Path) -> Result<Broker> {
    let mut options = layout.nats.clone().users(users);
    if layout.separate_accounts {
        options = options.accounts(accounts::of_users(&Declaration::load(declared)?.users));
    }
    let options = if layout.durable { options } else { options.in_memory() };
    let options = if layout.secured { options.mutual_tls() } else { options };
    let broker = Broker::start(options, layout.clustered).await?;
    broker.apply(declared).await?;
    Ok(broker)
}

/// Reads the users in `nats/users.json`, with their permissions.
fn users(file: &Path) -> Result<Vec<NatsUser>> {
    let declared = read(file)?;
    let subjects = |value: &Value| -> Vec<String> {
        let subjects = value["allow"].as_array().map(Vec::as_slice).unwrap_or_default();
        subjects.iter().filter_map(|subject| subject.as_str().map(str::to_owned)).collect()
    };
    let users = declared["users"].as_array().ok_or_else(|| anyhow!("nats/users.json has no users"))?;
    users
        .iter()
        .map(|declared| {
            let name = declared["name"].as_str().ok_or_else(|| anyhow!("a user without a name: {declared}"))?;
            let permissions = &declared["permissions"];
            let mut user = NatsUser::new(name)
                .publish(subjects(&permissions["publish"]))
                .subscribe(subjects(&permissions["subscribe"]));
            if let Some(prefix) = declared["inbox_prefix"].as_str() {
                user = user.inbox_prefix(prefix);
            }
            Ok(if permissions["allow_responses"] == true { user.allow_responses() } else { user })
        })
        .collect()
}

/// Copies the declarations in `nats/`, with the test's changes.
fn declare(directory: &Path, declarations: &Declarations) -> Result<()> {
    copy_stream(&declarations.source("stream.json"), &directory.join("stream.json"), declarations)?;
    std::fs::copy(declarations.source("users.json"), directory.join("users.json"))?;
    copy("streams", directory, declarations)?;
    let mut services = Service::ALL.map(Service::name).to_vec();
    if declarations.mailing {
        copy("buckets", directory, declarations)?;
        services.push(mails::SERVICE);
    }
    let consumers = directory.join("consumers");
    std::fs::create_dir(&consumers)?;
    for service in services {
        let file = format!("{service}.json");
        let mut consumer = read(&declarations.source("consumers").join(&file))?;
        if let Some(ack_wait) = declarations.ack_wait {
            consumer["ack_wait"] = json!(u64::try_from(ack_wait.as_nanos())?);
        }
        if declarations.without_key_order
            && let Some(metadata) = consumer["metadata"].as_object_mut()
        {
            metadata.remove("mesh.key_order");
        }
        std::fs::write(consumers.join(file), consumer.to_string())?;
    }
    Ok(())
}

/// Copies a directory of `nats/`.
fn copy(name: &str, directory: &Path, declarations: &Declarations) -> Result<()> {
    let target = directory.join(name);
    std::fs::create_dir(&target)?;
    for entry in std::fs::read_dir(declarations.source(name))? {
        let entry = entry?;
        copy_stream(&entry.path(), &target.join(entry.file_name()), declarations)?;
    }
    Ok(())
}

fn copy_stream(from: &Path, to: &Path, declarations: &Declarations) -> Result<()> {
    let mut stream = read(from)?;
    if declarations.without_max_age {
        stream["max_age"] = json!(0);
    }
    Ok(std::fs::write(to, stream.to_string())?)
}

fn read(file: &Path) -> Result<Value> {
    let text = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("{} is not JSON", file.display()))
}
