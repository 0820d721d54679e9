//! A connection that the relay keeps between its statements.

use std::collections::HashSet;
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::base::links::Links;

/// How long one is kept before the pool sees it again, which renews those that have served long enough.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// Backends that are remembered: many more than the pool has at a time.
const KNOWN_MAX: usize = 64;

/// A process of the server, by the start of that and its own id.
type Backend = (OffsetDateTime, i32);

/// One connection at a time. The pool tests each that comes back by a round trip, and most statements of the relay are no
/// longer than that.
#[derive(Debug)]
pub(super) struct Session {
    pool: PgPool,
    kept: Option<PoolConnection<Postgres>>,
    since: Instant,
    known: HashSet<Backend>,
    has_met_new: bool,
}

impl Session {
    pub(super) fn of(pool: PgPool) -> Self {
        Self { pool, kept: None, since: Instant::now(), known: HashSet::new(), has_met_new: false }
    }

    /// The connection, to be given to [`Session::keep`] when its statements have succeeded. Dropped after a failure, it goes
    /// back to the pool, which finds out whether it still works.
    pub(super) async fn take(&mut self) -> sqlx::Result<PoolConnection<Postgres>> {
        if let Some(connection) = self.kept.take() {
            return Ok(connection);
        }
        let mut connection = self.pool.acquire().await?;
        let backend = backend(&mut connection).await?;
        if !self.known.contains(&backend) {
            self.has_met_new = true;
            if self.known.len() >= KNOWN_MAX {
                self.known.clear();
            }
            self.known.insert(backend);
        }
        self.since = Instant::now();
        Ok(connection)
    }

    /// Lets go of a kept connection that has been given up.
    pub(super) fn follow(&mut self, links: &Links) {
        self.kept.take_if(|_| !links.trusts(self.since.elapsed()));
    }

    /// True once after a connection to a process of the server that was not known. A server that has crashed and recovered has
    /// no other: what was not flushed is gone, and nothing else tells, since it goes on under its old start time.
    pub(super) fn take_has_met_new(&mut self) -> bool {
        std::mem::take(&mut self.has_met_new)
    }

    pub(super) fn keep(&mut self, connection: PoolConnection<Postgres>) {
        if self.since.elapsed() < KEPT_FOR {
            self.kept = Some(connection);
        }
    }
}

async fn backend(connection: &mut PoolConnection<Postgres>) -> sqlx::Result<Backend> {
    sqlx::query!(r#"select pg_postmaster_start_time() as "server!", pg_backend_pid() as "process!""#)
        .map(|row| (row.server, row.process))
        .fetch_one(&mut **connection)
        .await
}
