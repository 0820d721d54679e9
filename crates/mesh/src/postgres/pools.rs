//! Connections to the database.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::BoxFuture;
use sqlx::migrate::Migrator;
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, PgConnection, PgPool};

use super::errors::{database_error, is_outage};
use super::outage::{Outages, refuse_standby};
use super::schema::{self, Tables};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::{Config, DatabaseUrl};
use crate::base::context::ServiceContext;
use crate::base::errors::{Refused, describe};
use crate::base::lifecycle::{Check, Lifecycle};

/// Connections of the relay: one reads, two move, one keeps the leases.
const RELAY_CONNECTIONS: u32 = 4;

/// How long a request or a delivery waits for a connection.
const WORK_PATIENCE: Duration = Duration::from_secs(5);

/// The same for the relay, which nobody competes with: a longer wait means that the database is away.
const RELAY_PATIENCE: Duration = Duration::from_secs(2);

/// How long a start waits for a database that cannot be reached.
const DATABASE_PATIENCE: Duration = Duration::from_secs(30);

/// Pauses between tries to reach the database at the start.
const CONNECT: Backoff = Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(2) };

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
}

impl Pools {
    /// Makes them, and waits for the database.
    pub(crate) async fn connect(config: &Config, context: &Arc<ServiceContext>) -> anyhow::Result<Self> {
        let options = |url: &DatabaseUrl, name: &str| url.connect_options(&format!("{} {name}", context.name));
        let pool = |options, most: u32, patience| {
            let pool = PgPoolOptions::new().max_connections(most).acquire_timeout(patience);
            let pool = pool.after_connect(|connection, _| Box::pin(refuse_standby(connection)));
            let context = Arc::clone(context);
            pool.test_before_acquire(false)
                .before_acquire(move |connection, meta| test_rested(connection, meta.idle_for, Arc::clone(&context)))
                .connect_lazy_with(options)
        };
        let relay_url = config.relay_database_url.as_ref().unwrap_or(&config.database_url);
        let relay = options(relay_url, "relay").options(RELAY_PLANS);
        let pools = Self {
            work: pool(options(&config.database_url, "work"), config.database_connections_max, WORK_PATIENCE),
            relay: pool(relay, RELAY_CONNECTIONS, RELAY_PATIENCE),
        };
        let reach = || async { Ok(pools.work.acquire().await.map(drop)?) };
        patiently(context, reach).await.with_context(|| format!("reach the database {:?}", config.database_url))?;
        Ok(pools)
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

/// What a pool does with a connection before it is used again.
fn test_rested(
    connection: &mut PgConnection,
    idle_for: Duration,
    context: Arc<ServiceContext>,
) -> BoxFuture<'_, sqlx::Result<bool>> {
    Box::pin(async move {
        if idle_for >= TESTED_AFTER {
            connection.ping().await.inspect_err(|_| context.database_doubted.notify_one())?;
        }
        Ok(true)
    })
}

/// Does a step of the start again while the database is away, or goes away in the middle of it. A wrong password or a missing
/// database is no reason to wait.
pub(crate) async fn patiently<F>(context: &ServiceContext, step: impl Fn() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let begun = tokio::time::Instant::now();
    let mut failures = 0;
    loop {
        match step().await {
            Err(error) if database_error(&error).is_some_and(is_outage) && begun.elapsed() < DATABASE_PATIENCE => {
                failures += 1;
                tracing::warn!(error = describe(&*error), "the database cannot be reached yet");
                tokio::time::sleep(jittered(CONNECT.delay(failures), &*context.clock)).await;
            }
            ended => return ended,
        }
    }
}
