//! Prevents reconnect storms: during a database outage, only one task per process tries to connect.
//!
//! A pool retries for every waiting caller: ten times a second in an idle process, and more under load. It rereads its connect
//! options before each try, and keeps waiting when the connection is refused. So the pools are pointed at a closed port until
//! the database accepts connections again. Callers wait for a connection, and get one, as usual.
//!
//! Only this module changes a pool's connect options, so it also makes the pools reload their certificates and their password file.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, Connection, PgConnection, PgPool};
use tokio_util::sync::CancellationToken;

use super::errors::{is_full, is_outage};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::DatabaseUrl;
use crate::base::context::ServiceContext;
use crate::base::links::SENTINEL_EVERY;

/// The back-off between probes. Jittered down to half, so a long outage sees at most one a second.
pub(super) const ASK: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(2) };

/// How long the server may take to accept a connection.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// How long new connections may go on with certificates or a password that were replaced.
const RELOAD_FILES_EVERY: Duration = Duration::from_secs(1);

/// A closed port: port 1 belongs to a long-obsolete service.
const NOWHERE: (&str, u16) = ("127.0.0.1", 1);

/// The pools of one database, each with its real connect options.
pub(crate) struct Outages {
    url: DatabaseUrl,
    pools: Vec<(PgPool, PgConnectOptions)>,
    /// A pool with its own URL, which is never redirected.
    apart: Option<(PgPool, DatabaseUrl)>,
    context: Arc<ServiceContext>,
}

impl Outages {
    pub(super) fn of(
        url: DatabaseUrl,
        pools: impl IntoIterator<Item = PgPool>,
        apart: Option<(PgPool, DatabaseUrl)>,
        context: &Arc<ServiceContext>,
    ) -> Self {
        let pools = pools.into_iter().map(|pool| {
            let options = PgConnectOptions::clone(&pool.connect_options());
            (pool, options)
        });
        Self { url, pools: pools.collect(), apart, context: Arc::clone(context) }
    }

    /// Handles outages until `soft` is cancelled.
    pub(crate) async fn watch(self, soft: CancellationToken) {
        soft.run_until_cancelled(join(self.follow(), self.renew_apart())).await;
        // Work that finishes during the drain may still reach the database.
        self.restore_pools();
    }

    async fn follow(&self) {
        loop {
            if tokio::time::timeout(RELOAD_FILES_EVERY, self.context.database_suspect.notified()).await.is_ok() {
                self.wait_for_database().await;
            }
            self.restore_pools();
        }
    }

    async fn renew_apart(&self) {
        let Some((pool, url)) = &self.apart else { return };
        loop {
            tokio::time::sleep(RELOAD_FILES_EVERY).await;
            pool.set_connect_options(url.with_current_files(&pool.connect_options()));
        }
    }

    /// Probes the database until it responds. Returns at once if only one connection was lost.
    async fn wait_for_database(&self) {
        let mut failures = 0;
        while let Err(error) = self.ask().await {
            // A permanent error must reach the callers that need a connection.
            if !is_outage(&error) {
                break;
            }
            if failures == 0 {
                tracing::warn!(%error, "the database is unavailable");
                self.redirect_pools();
            }
            // Where only new connections are refused, the old ones still do the work.
            let links = &self.context.links;
            links.set_unavailable(!is_full(&error) && !links.has_answered_within(2 * SENTINEL_EVERY));
            failures += 1;
            tokio::time::sleep(jittered(ASK.delay(failures), &*self.context.clock)).await;
        }
        self.context.links.set_unavailable(false);
        if failures > 0 {
            tracing::info!(failures, "the database is back");
        }
    }

    async fn ask(&self) -> sqlx::Result<()> {
        let Some((_, options)) = self.pools.first() else { return Ok(()) };
        ask(&self.url.with_current_files(options)).await
    }

    fn redirect_pools(&self) {
        let (host, port) = NOWHERE;
        for (pool, _) in &self.pools {
            pool.set_connect_options(PgConnectOptions::new_without_pgpass().host(host).port(port));
        }
    }

    fn restore_pools(&self) {
        for (pool, options) in &self.pools {
            pool.set_connect_options(self.url.with_current_files(options));
        }
    }
}

/// Tries one connection.
pub(super) async fn ask(options: &PgConnectOptions) -> sqlx::Result<()> {
    let asked = async {
        let mut connection = options.connect().await?;
        refuse_read_only(&mut connection).await?;
        connection.close().await
    };
    tokio::time::timeout(ANSWER_WITHIN, asked).await.unwrap_or(Err(sqlx::Error::PoolTimedOut))
}

/// Fails for a read-only connection, which would stay read-only for its lifetime. After a failover an address may point to a
/// standby for a while, and a hosted database with a full disk is made read-only.
pub(super) async fn refuse_read_only(connection: &mut PgConnection) -> sqlx::Result<()> {
    let select = sqlx::query!(
        r#"select pg_is_in_recovery() as "is_standby!", current_setting('transaction_read_only')::boolean as "is_read_only!""#
    );
    let server = select.fetch_one(connection).await?;
    let why = match (server.is_standby, server.is_read_only) {
        (true, _) => "the server is a standby",
        (false, true) => "the database is read-only",
        (false, false) => return Ok(()),
    };
    Err(sqlx::Error::Io(std::io::Error::other(why)))
}
