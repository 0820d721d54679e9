//! The relay's database connections, which its reader, its moves and its lease keeper share.
//!
//! They never return to an sqlx pool. That would test each with a ping that has no timeout and cannot be cancelled, so a
//! connection that a firewall has forgotten would hold its slot for good. Here nothing is counted: each user holds one connection
//! at a time, and a new one is opened only when none is idle.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};
use tokio::time::Instant;

use super::errors::is_full;
use super::outage;
use super::sentinel::own_backend;
use crate::base::config::{CONNECTIONS_RESERVED, DatabaseUrl};
use crate::base::lifecycle::Readiness;
use crate::base::links::{Links, Watch};

/// The age at which a connection is closed, as in an sqlx pool.
const LIFETIME: Duration = Duration::from_mins(30);

/// The idle time after which a connection is tested before reuse.
const TESTED_AFTER: Duration = Duration::from_secs(5);

/// Planner settings for the relay. Each of its statements has one right plan: primary key lookups of the named rows. The
/// planner cannot know that, because its statistics describe an outbox that was empty or full a while ago, and it would scan
/// and sort a whole backlog. So the alternatives are disabled, and each statement is planned once per connection: planning for
/// one event takes twice as long as running.
///
/// If no other plan exists, the planner still uses a disabled one, at a cost high enough to trigger JIT compilation: 8 ms for a
/// query of the locks. So JIT is off too.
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

/// Where the relay's connections come from.
#[derive(Debug)]
pub(super) struct Source {
    /// Opens and examines new connections, and is redirected during an outage.
    pub(super) opener: PgPool,
    /// The opener's real URL and options.
    pub(super) address: (DatabaseUrl, Arc<PgConnectOptions>),
    /// The work pool, unless the relay has its own URL.
    pub(super) work: Option<PgPool>,
    pub(super) links: Links,
    pub(super) readiness: Readiness,
}

/// The connections of one relay. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct RelayPool {
    source: Arc<Source>,
    /// The most recently used connection is last, and is taken first.
    idle: Arc<Mutex<Vec<Open>>>,
}

#[derive(Debug)]
struct Open {
    connection: PgConnection,
    backend: Option<i32>,
    opened_at: Instant,
    used_at: Instant,
}

/// A connection in use, which the sentinel watches. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct RelayConnection {
    open: Open,
    _watch: Option<Watch>,
}

impl RelayPool {
    pub(super) fn new(source: Source) -> Self {
        Self { source: Arc::new(source), idle: Arc::default() }
    }

    /// Takes its connections from `pool`, and has no sentinel.
    #[cfg(test)]
    pub(crate) fn of(opener: PgPool) -> Self {
        let address = ("postgres://unused/unused".parse().unwrap(), opener.connect_options());
        Self::new(Source { opener, address, work: None, links: Links::default(), readiness: Readiness::default() })
    }

    /// How many connections the relay may use at a time.
    pub(crate) fn max_connections(&self) -> usize {
        self.source.opener.options().get_max_connections() as usize
    }

    /// Takes a connection for a few statements. Wait for nothing else while you hold it, and pass it to [`RelayPool::keep`] once
    /// they have succeeded.
    pub(crate) async fn take(&self) -> sqlx::Result<RelayConnection> {
        let open = match self.take_idle().await {
            Some(open) => open,
            None => match self.source.open().await {
                Ok(open) => open,
                // Another user may have finished meanwhile.
                Err(error) => self.take_idle().await.ok_or_else(|| self.source.report(error))?,
            },
        };
        self.source.readiness.relay_is_connected();
        Ok(RelayConnection { _watch: open.backend.map(|backend| self.source.links.watch(backend)), open })
    }

    pub(crate) fn keep(&self, connection: RelayConnection) {
        self.idle().push(Open { used_at: Instant::now(), ..connection.open });
    }

    async fn take_idle(&self) -> Option<Open> {
        let links = &self.source.links;
        let is_usable = |age| age < LIFETIME && links.trusts(age);
        loop {
            self.idle().retain(|open| is_usable(open.opened_at.elapsed()));
            let mut open = self.idle().pop()?;
            if open.used_at.elapsed() < TESTED_AFTER || links.unless_forgotten(open.connection.ping()).await.is_ok() {
                return Some(open);
            }
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Open>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source {
    async fn open(&self) -> sqlx::Result<Open> {
        let mut connection = match self.opener.acquire().await {
            // A pool retries while the server is full, and then reports only that its time is up.
            Err(sqlx::Error::PoolTimedOut) if !self.links.is_unavailable() => {
                let (url, options) = &self.address;
                match outage::ask(&url.with_current_files(options)).await {
                    Err(refusal) if is_full(&refusal) => self.take_from_work_pool(refusal).await?,
                    _ => return Err(sqlx::Error::PoolTimedOut),
                }
            }
            acquired => acquired?.detach(),
        };
        let opened_at = Instant::now();
        let backend = self.links.unless_forgotten(own_backend(&mut connection)).await?.map(|(pid, _)| pid);
        Ok(Open { connection, backend, opened_at, used_at: opened_at })
    }

    /// Turns a connection of the work pool into one of the relay, as long as that pool keeps some. Closing it to make room would
    /// let any other client of the server take its place.
    async fn take_from_work_pool(&self, refusal: sqlx::Error) -> sqlx::Result<PgConnection> {
        let has_enough = |work: &PgPool| work.size() > CONNECTIONS_RESERVED;
        let Some(work) = self.work.as_ref().filter(|work| has_enough(work)) else { return Err(refusal) };
        let Some(connection) = work.acquire().await.ok().filter(|_| has_enough(work)) else { return Err(refusal) };
        let mut connection = connection.detach();
        tracing::warn!(error = %refusal, "the database has no connection left, so the relay takes one from the work pool");
        let name = ("application_name", self.address.1.get_application_name().unwrap_or_default());
        let settings: Vec<_> =
            RELAY_PLANS.iter().chain([&name]).map(|(setting, value)| format!("set {setting} = '{value}'")).collect();
        let convert = sqlx::raw_sql(AssertSqlSafe(format!("reset all; {}", settings.join("; "))));
        self.links.unless_forgotten(convert.execute(&mut connection)).await?;
        Ok(connection)
    }

    /// Makes the process unready if the relay has stopped because the server is full.
    fn report(&self, error: sqlx::Error) -> sqlx::Error {
        if is_full(&error) {
            self.readiness.relay_is_refused(&format!("the database has no connection left for the relay: {error}"));
        }
        error
    }
}

impl RelayConnection {
    pub(crate) fn opened_at(&self) -> Instant {
        self.open.opened_at
    }
}

impl Deref for RelayConnection {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        &self.open.connection
    }
}

impl DerefMut for RelayConnection {
    fn deref_mut(&mut self) -> &mut PgConnection {
        &mut self.open.connection
    }
}
