//! Creates and checks the database connection pools.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::BoxFuture;
use sqlx::migrate::Migrator;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection, PgConnection, PgPool};
use tokio::time::Instant;

use super::errors::{database_error, is_outage};
use super::outage::{self, Outages};
use super::pooler;
use super::relay_pool::{RELAY_PLANS, RelayPool, Source};
use super::schema::{self, Tables};
use super::sentinel::{Examiner, Sentinel};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::{Config, DatabaseUrl};
use crate::base::context::ServiceContext;
use crate::base::errors::{Refused, describe};
use crate::base::isolation::Isolation;
use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::links::SENTINEL_EVERY;
use crate::base::patience;

/// Connections of the relay: one reads, two move, one keeps the leases.
const RELAY_CONNECTIONS: u32 = 4;

/// Beside a pool of this size, which is the smallest, the relay moves rows on one connection. A small budget has more use for
/// the other in a library's pool.
const SMALL_POOL: u32 = 3;

/// How long a request or a delivery waits for a connection.
const WORK_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the relay waits for a connection. It has its own pool, so a longer wait means an outage.
const RELAY_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long one step of the start may take. No sentinel watches it yet.
const STEP_MAX: Duration = Duration::from_secs(20);

/// Pauses between tries to reach the database at the start.
const CONNECT: Backoff = Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(5) };

/// Makes the server end the sessions of a partitioned process, so that other replicas get their locks.
const KEEPALIVES: [(&str, &str); 4] = [
    ("tcp_keepalives_idle", "5"),
    ("tcp_keepalives_interval", "3"),
    ("tcp_keepalives_count", "3"),
    ("tcp_user_timeout", "14000"),
];

/// The idle time after which a connection is tested before reuse. Skipping the test saves a round trip under load, and a server
/// restart takes longer than this.
const TESTED_AFTER: Duration = Duration::from_millis(250);

/// The connections of a process: the relay's are its own, so that neither starves the other.
pub(crate) struct Pools {
    pub(crate) work: PgPool,
    /// Serves the checks at the start, and then only opens connections for the [`RelayPool`].
    pub(crate) relay: PgPool,
    examiner: Arc<Examiner>,
}

impl Pools {
    /// Creates the pools, and waits for the database. A process that `follows_history` works only on a database that `recovery`
    /// has verified.
    pub(crate) async fn connect(
        config: &Config,
        context: &Arc<ServiceContext>,
        follows_history: bool,
    ) -> anyhow::Result<Self> {
        let examiner = Examiner { context: Arc::clone(context), follows_history, backends: Mutex::default() };
        let examiner = Arc::new(examiner);
        let url = &config.database_url;
        let [work_name, relay_name] = ["work", "relay"].map(|it| format!("{} {it}", context.name));
        super::sandboxed::check_address(&url.plain_options(&work_name))?;
        let reach = || async {
            let wanted = url.connect_options(&work_name).options(KEEPALIVES);
            let work = pooler::accepted(wanted, url.plain_options(&work_name)).await?;
            outage::ask(&work).await?;
            let isolation = chosen_isolation(&url.plain_options(&work_name)).await?;
            context.isolation.get_or_init(|| isolation);
            Ok(work)
        };
        let work = retry_during_outage(context, reach).await.with_context(|| format!("reach the database {url:?}"))?;
        let is_plain = work.get_options() == url.plain_options(&work_name).get_options();
        let relay = match &config.relay_database_url {
            // `check_relay` then refuses to run a relay.
            None if is_plain => url.plain_options(&relay_name),
            own => own.as_ref().unwrap_or(url).connect_options(&relay_name).options(KEEPALIVES).options(RELAY_PLANS),
        };
        let is_small = config.database_connections_max <= SMALL_POOL;
        let relay_connections = if is_small { RELAY_CONNECTIONS - 1 } else { RELAY_CONNECTIONS };
        Ok(Self {
            work: pool(work, config.database_connections_max, patience::limit(WORK_ACQUIRE_TIMEOUT), &examiner),
            relay: pool(relay, relay_connections, patience::limit(RELAY_ACQUIRE_TIMEOUT), &examiner),
            examiner,
        })
    }

    /// Creates the pool on which the relay runs. Call this before the outage handler runs, which changes the connect options.
    pub(crate) fn relay_pool(&self, config: &Config, lifecycle: &Lifecycle) -> RelayPool {
        let own_url = config.relay_database_url.as_ref();
        RelayPool::new(Source {
            opener: self.relay.clone(),
            address: (own_url.unwrap_or(&config.database_url).clone(), self.relay.connect_options()),
            work: own_url.is_none().then(|| self.work.clone()),
            links: self.examiner.context.links.clone(),
            readiness: lifecycle.readiness().clone(),
        })
    }

    /// Creates one sentinel for each database URL.
    pub(crate) fn sentinels(&self, config: &Config) -> Vec<Sentinel> {
        let of = |pool: &PgPool, url: &DatabaseUrl, is_main| Sentinel {
            pool: pool.clone(),
            address: (url.clone(), pool.connect_options()),
            examiner: Arc::clone(&self.examiner),
            is_main,
        };
        let apart = config.relay_database_url.as_ref().map(|url| of(&self.relay, url, false));
        [of(&self.work, &config.database_url, true)].into_iter().chain(apart).collect()
    }

    /// Creates the outage handler. A relay pool with its own URL is not redirected, because the availability of one URL says
    /// nothing about the other.
    pub(crate) fn outages(&self, config: &Config, context: &Arc<ServiceContext>) -> Outages {
        let work = self.work.clone();
        let relay = self.relay.clone();
        let url = config.database_url.clone();
        match config.relay_database_url.clone() {
            None => Outages::of(url, [work, relay], None, context),
            Some(own) => Outages::of(url, [work], Some((relay, own)), context),
        }
    }

    /// Checks that the relay's sessions have its settings. A pooler may drop them.
    pub(crate) async fn check_relay(&self, context: &ServiceContext) -> anyhow::Result<()> {
        retry_during_outage(context, || self.check_relay_once()).await
    }

    async fn check_relay_once(&self) -> anyhow::Result<()> {
        let no_settings = |why: &dyn std::fmt::Display| {
            Refused(format!(
                "the database does not get the settings of the relay ({why}): a pooler drops them; set \
                 MESH_RELAY_DATABASE_URL to the address of the server itself"
            ))
        };
        let mut connection = match self.relay.acquire().await {
            Err(error) if pooler::is_parameter_refused(&error) => return Err(no_settings(&error).into()),
            acquired => acquired.context("reach the database of the relay")?,
        };
        if schema::owner(&mut connection).await? != schema::owner(&mut *self.work.acquire().await?).await? {
            let why = "MESH_RELAY_DATABASE_URL leads to another database than MESH_DATABASE_URL";
            return Err(Refused(why.to_owned()).into());
        }
        let (setting, wanted) = RELAY_PLANS[0];
        let select = sqlx::query_scalar!(r#"select current_setting($1) as "value!""#, setting);
        let found = select.fetch_one(&mut *connection).await?;
        if found == wanted {
            return Ok(());
        }
        Err(no_settings(&format_args!("{setting} is {found}")).into())
    }

    /// Whether the tables are the service's own, and new enough.
    pub(crate) async fn check_schema(
        &self,
        service: &'static str,
        migrations: &Migrator,
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<()> {
        let mut connection = self.work.acquire().await?;
        Tables::of(service, migrations).check(&mut connection).await?;
        schema::check(&mut connection, service, migrations).await?;
        warn_of_dropped_settings(&mut connection).await?;
        lifecycle.readiness().holds(Check::Schema);
        lifecycle.readiness().holds(Check::Database);
        Ok(())
    }
}

/// The isolation level of a connection that has none of the runtime's settings.
async fn chosen_isolation(plain: &PgConnectOptions) -> sqlx::Result<Isolation> {
    let mut connection = PgConnection::connect_with(plain).await?;
    let isolation = Isolation::of_session(&mut connection).await?;
    connection.close().await?;
    Ok(isolation)
}

/// A pooler drops or refuses the settings that a connection asks for, so the role has to have them.
async fn warn_of_dropped_settings(connection: &mut PgConnection) -> sqlx::Result<()> {
    let is_unlimited = sqlx::query_scalar!(
        r#"select current_setting('idle_in_transaction_session_timeout') = '0' as "is_unlimited!""#
    );
    if is_unlimited.fetch_one(connection).await? {
        tracing::warn!(
            "a pooler keeps the connection's settings from the database, so a stopped process would hold its locks: run \
             `alter role ROLE set idle_in_transaction_session_timeout = '30s'`"
        );
    }
    Ok(())
}

fn pool(options: PgConnectOptions, most: u32, max_wait: Duration, examiner: &Arc<Examiner>) -> PgPool {
    let rested = Arc::clone(&examiner.context);
    let returned = Arc::clone(&examiner.context);
    let examiner = Arc::clone(examiner);
    PgPoolOptions::new()
        .max_connections(most)
        .acquire_timeout(max_wait)
        .after_connect(move |connection, _| {
            let examiner = Arc::clone(&examiner);
            Box::pin(async move { examiner.admit(connection).await })
        })
        .test_before_acquire(false)
        .before_acquire(move |connection, meta| test_idle(connection, meta.age, meta.idle_for, Arc::clone(&rested)))
        .after_release(move |connection, meta| test_returned(connection, meta.age, Arc::clone(&returned)))
        .connect_lazy_with(options)
}

/// Tests an idle connection before the pool hands it out.
fn test_idle(
    connection: &mut PgConnection,
    age: Duration,
    idle_for: Duration,
    context: Arc<ServiceContext>,
) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move {
        if !context.links.trusts(age) {
            return Ok(false);
        }
        if idle_for >= TESTED_AFTER {
            let tested = context.links.bound(context.links.unless_forgotten(connection.ping())).await;
            tested.inspect_err(|_| context.database_suspect.notify_one())?;
        }
        Ok(true)
    })
}

/// Tests a returned connection that may not answer: one with an unfinished statement or rollback, and any while the sentinel is
/// overdue. The pool's own test follows, and has no timeout, so an unresponsive connection would hold its slot forever. This one
/// ends when the connections are replaced.
fn test_returned(
    connection: &mut PgConnection,
    age: Duration,
    context: Arc<ServiceContext>,
) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move {
        let links = &context.links;
        // `flush` waits for outstanding replies, and costs no round trip if there are none.
        let test = async { if links.has_recent_answer() { connection.flush().await } else { connection.ping().await } };
        let returned_at = Instant::now();
        let is_trusted = || links.trusts(age + returned_at.elapsed());
        let distrusted = async {
            while is_trusted() {
                tokio::time::sleep(SENTINEL_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            tested = test => Ok(tested.is_ok() && is_trusted()),
            () = distrusted => Ok(false),
        }
    })
}

/// Retries a start-up step for as long as the database is unavailable, since restarting the process would not help. A wrong
/// password or a missing database fails at once.
pub(crate) async fn retry_during_outage<T, F>(context: &ServiceContext, step: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let mut failures = 0;
    loop {
        let ended = tokio::time::timeout(STEP_MAX, step()).await;
        match ended.unwrap_or_else(|_| Err(sqlx::Error::PoolTimedOut.into())) {
            Err(error) if database_error(&error).is_some_and(is_outage) => {
                failures += 1;
                tracing::warn!(error = describe(&*error), "the database cannot be reached yet");
                tokio::time::sleep(jittered(CONNECT.delay(failures), &*context.clock)).await;
            }
            ended => return ended,
        }
    }
}
