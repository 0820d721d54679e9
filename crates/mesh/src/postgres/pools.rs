//! Connections to the database.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::BoxFuture;
use sqlx::migrate::Migrator;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection, PgConnection, PgPool};

use super::errors::{database_error, is_outage};
use super::outage::{self, Outages};
use super::schema::{self, Tables};
use super::sentinel::{Examiner, Sentinel};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::{Config, DatabaseUrl};
use crate::base::context::ServiceContext;
use crate::base::errors::{Refused, describe};
use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::links::SENTINEL_EVERY;

/// Connections of the relay: one reads, two move, one keeps the leases.
const RELAY_CONNECTIONS: u32 = 4;

/// How long a request or a delivery waits for a connection.
const WORK_PATIENCE: Duration = Duration::from_secs(5);

/// The same for the relay, which nobody competes with: a longer wait means that the database is away.
const RELAY_PATIENCE: Duration = Duration::from_secs(2);

/// How long one step of the start may take. No sentinel watches it yet.
const STEP_MAX: Duration = Duration::from_secs(20);

/// Pauses between tries to reach the database at the start.
const CONNECT: Backoff = Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(5) };

/// Has the server end the sessions of a process that is cut off, so that other replicas get their locks.
const KEEPALIVES: [(&str, &str); 4] = [
    ("tcp_keepalives_idle", "5"),
    ("tcp_keepalives_interval", "3"),
    ("tcp_keepalives_count", "3"),
    ("tcp_user_timeout", "14000"),
];

/// The relay's statements have one right plan each: the rows that it names, one by one through the primary key. The planner
/// cannot know that. Its statistics are those of an outbox that was empty or full a while ago, and by them it would read
/// and sort a whole backlog. So it has no choice, and it plans once for each connection: planning a statement for one fact
/// takes twice as long as running it.
///
/// Where no other plan exists the planner still takes a refused one, at a cost so high that it would compile the statement
/// first: 8 ms for a look at the locks. So that is off as well.
pub(crate) const RELAY_PLANS: [(&str, &str); 8] = [
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    ("enable_bitmapscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("enable_memoize", "off"),
    ("enable_sort", "off"),
    ("jit", "off"),
];

/// A connection that was used so recently is not tested before it is used again. Under load that is each of them, and the test
/// is a round trip; a server that went away and came back took longer.
const TESTED_AFTER: Duration = Duration::from_millis(250);

/// The connections of a process: the relay's are its own, so that neither starves the other.
pub(crate) struct Pools {
    pub(crate) work: PgPool,
    pub(crate) relay: PgPool,
    examiner: Arc<Examiner>,
}

impl Pools {
    /// Makes them, and waits for the database. A process that `follows_history` works only on a database that `recovery` has verified.
    pub(crate) async fn connect(
        config: &Config,
        context: &Arc<ServiceContext>,
        follows_history: bool,
    ) -> anyhow::Result<Self> {
        let options = |url: &DatabaseUrl, name: &str| {
            url.connect_options(&format!("{} {name}", context.name)).options(KEEPALIVES)
        };
        let examiner = Examiner { context: Arc::clone(context), follows_history, backends: Mutex::default() };
        let examiner = Arc::new(examiner);
        let relay_url = config.relay_database_url.as_ref().unwrap_or(&config.database_url);
        let (work, relay) = (options(&config.database_url, "work"), options(relay_url, "relay").options(RELAY_PLANS));
        let reach = || async { Ok(outage::ask(&work).await?) };
        patiently(context, reach).await.with_context(|| format!("reach the database {:?}", config.database_url))?;
        Ok(Self {
            work: pool(work, config.database_connections_max, WORK_PATIENCE, &examiner),
            relay: pool(relay, RELAY_CONNECTIONS, RELAY_PATIENCE, &examiner),
            examiner,
        })
    }

    /// One for each address.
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

    /// What sits outages out. An address that is the relay's own is left to it: whether somebody answers there says nothing
    /// about the other one.
    pub(crate) fn outages(&self, config: &Config, context: &Arc<ServiceContext>) -> Outages {
        let (work, relay) = (self.work.clone(), self.relay.clone());
        let url = config.database_url.clone();
        match config.relay_database_url.clone() {
            None => Outages::of(url, [work, relay], None, context),
            Some(own) => Outages::of(url, [work], Some((relay, own)), context),
        }
    }

    /// Whether the relay's sessions are what it needs. A pooler may take them for its own, and drop what was asked of them.
    pub(crate) async fn check_relay(&self, context: &ServiceContext) -> anyhow::Result<()> {
        patiently(context, || self.check_relay_once()).await
    }

    async fn check_relay_once(&self) -> anyhow::Result<()> {
        let mut connection = self.relay.acquire().await.context("reach the database of the relay")?;
        if schema::owner(&mut connection).await? != schema::owner(&mut *self.work.acquire().await?).await? {
            let why = "MESH_RELAY_DATABASE_URL leads to another database than MESH_DATABASE_URL";
            return Err(Refused(why.to_owned()).into());
        }
        let (setting, wanted) = RELAY_PLANS[0];
        let found: String =
            sqlx::query_scalar("select current_setting($1)").bind(setting).fetch_one(&mut *connection).await?;
        if found == wanted {
            return Ok(());
        }
        Err(Refused(format!(
            "the database does not get the settings of the relay ({setting} is {found}): a pooler drops them; set \
             MESH_RELAY_DATABASE_URL to the address of the server itself"
        ))
        .into())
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
        lifecycle.readiness().holds(Check::Schema);
        lifecycle.readiness().holds(Check::Database);
        Ok(())
    }
}

fn pool(options: PgConnectOptions, most: u32, patience: Duration, examiner: &Arc<Examiner>) -> PgPool {
    let (examiner, rested, returned) =
        (Arc::clone(examiner), Arc::clone(&examiner.context), Arc::clone(&examiner.context));
    PgPoolOptions::new()
        .max_connections(most)
        .acquire_timeout(patience)
        .after_connect(move |connection, _| {
            let examiner = Arc::clone(&examiner);
            Box::pin(async move { examiner.admit(connection).await })
        })
        .test_before_acquire(false)
        .before_acquire(move |connection, meta| test_rested(connection, meta.age, meta.idle_for, Arc::clone(&rested)))
        .after_release(move |connection, meta| test_returned(connection, meta.age, Arc::clone(&returned)))
        .connect_lazy_with(options)
}

/// What a pool does with a connection before it is used again.
fn test_rested(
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
            context.links.bound(connection.ping()).await.inspect_err(|_| context.database_doubted.notify_one())?;
        }
        Ok(true)
    })
}

/// The pool tests a returned connection without a time limit, and a silent one would keep its place for good. So while the sentinel
/// is overdue, a test goes first that can be ended.
fn test_returned(
    connection: &mut PgConnection,
    age: Duration,
    context: Arc<ServiceContext>,
) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move {
        let links = &context.links;
        Ok(links.trusts(age)
            && (links.has_answered_within(SENTINEL_EVERY.mul_f32(1.25))
                || links.bound(connection.ping()).await.is_ok()))
    })
}

/// Does a step of the start again for as long as the database is away: a restart of the process would not bring it back. A wrong
/// password or a missing database is no reason to wait.
pub(crate) async fn patiently<F>(context: &ServiceContext, step: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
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
