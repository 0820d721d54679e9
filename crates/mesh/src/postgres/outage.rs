//! While the database is away one task of the process asks for it, and nobody else.
//!
//! A pool asks for each connection that somebody waits for, again and again: ten times a second for an idle process, and more
//! under load. It looks up where to connect before each try, and waits on when nobody listens there. So the pools are sent
//! where nobody does until the database lets somebody in. Who waits for a connection waits as before, and gets one as before.
//!
//! Nothing else changes how a pool connects. So it is also here that pools are made to read their certificates again.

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

/// Pauses between tries; jittered down to half of it, so at most one a second when it takes longer.
pub(super) const ASK: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(2) };

/// How long the server may take to let somebody in.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// How long new connections may go on with certificates that were replaced.
const CERTIFICATES_KEPT: Duration = Duration::from_secs(1);

/// Where nobody listens: the port of a service that was given up long ago.
const NOWHERE: (&str, u16) = ("127.0.0.1", 1);

/// Pools that lead to one database, each with how it connects.
pub(crate) struct Outages {
    url: DatabaseUrl,
    pools: Vec<(PgPool, PgConnectOptions)>,
    /// A pool with an address of its own, which is sent nowhere else.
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
            let place = PgConnectOptions::clone(&pool.connect_options());
            (pool, place)
        });
        Self { url, pools: pools.collect(), apart, context: Arc::clone(context) }
    }

    /// Sits outages out until `soft`.
    pub(crate) async fn watch(self, soft: CancellationToken) {
        soft.run_until_cancelled(join(self.follow(), self.renew_apart())).await;
        // Whoever ends what is in hand may still find the database.
        self.lead_back();
    }

    async fn follow(&self) {
        loop {
            if tokio::time::timeout(CERTIFICATES_KEPT, self.context.database_doubted.notified()).await.is_ok() {
                self.sit_out().await;
            }
            self.lead_back();
        }
    }

    async fn renew_apart(&self) {
        let Some((pool, url)) = &self.apart else { return };
        loop {
            tokio::time::sleep(CERTIFICATES_KEPT).await;
            pool.set_connect_options(url.with_current_files(&pool.connect_options()));
        }
    }

    /// Asks for the database until it answers; at once when only a connection was lost.
    async fn sit_out(&self) {
        let mut failures = 0;
        while let Err(error) = self.ask().await {
            // What does not pass is for those to hear who need a connection.
            if !is_outage(&error) {
                break;
            }
            if failures == 0 {
                tracing::warn!(%error, "the database is away");
                self.lead_nowhere();
            }
            // Where only new connections are refused, the old ones still do the work.
            let links = &self.context.links;
            links.set_away(!is_full(&error) && !links.has_answered_within(2 * SENTINEL_EVERY));
            failures += 1;
            tokio::time::sleep(jittered(ASK.delay(failures), &*self.context.clock)).await;
        }
        self.context.links.set_away(false);
        if failures > 0 {
            tracing::info!(failures, "the database is back");
        }
    }

    async fn ask(&self) -> sqlx::Result<()> {
        let Some((_, place)) = self.pools.first() else { return Ok(()) };
        ask(&self.url.with_current_files(place)).await
    }

    fn lead_nowhere(&self) {
        let (host, port) = NOWHERE;
        for (pool, _) in &self.pools {
            pool.set_connect_options(PgConnectOptions::new_without_pgpass().host(host).port(port));
        }
    }

    fn lead_back(&self) {
        for (pool, place) in &self.pools {
            pool.set_connect_options(self.url.with_current_files(place));
        }
    }
}

/// Tries one connection.
pub(super) async fn ask(place: &PgConnectOptions) -> sqlx::Result<()> {
    let asked = async {
        let mut connection = place.connect().await?;
        refuse_read_only(&mut connection).await?;
        connection.close().await
    };
    tokio::time::timeout(ANSWER_WITHIN, asked).await.unwrap_or(Err(sqlx::Error::PoolTimedOut))
}

/// Fails for a connection that cannot write. After a failover an address may lead to a standby for a while, and
/// a hosted database with a full disk is made read-only. A session would stay so for as long as it lives.
pub(super) async fn refuse_read_only(connection: &mut PgConnection) -> sqlx::Result<()> {
    let asked = "select pg_is_in_recovery(), current_setting('transaction_read_only')::boolean";
    let why = match sqlx::query_as(asked).fetch_one(connection).await? {
        (true, _) => "the server is a standby",
        (false, true) => "the database is read-only",
        (false, false) => return Ok(()),
    };
    Err(sqlx::Error::Io(std::io::Error::other(why)))
}
