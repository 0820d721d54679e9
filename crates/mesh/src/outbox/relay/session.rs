//! Holds a database connection for the relay between its statements.

use std::collections::HashSet;

use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres};
use time::OffsetDateTime;
use tokio::time::Instant;

use crate::base::links::Links;
use crate::base::warm::KEPT_FOR;

/// The number of remembered backends: many more than the pool has at a time.
const KNOWN_MAX: usize = 64;

/// A PostgreSQL backend, identified by the server's start time and its process id.
type Backend = (OffsetDateTime, i32);

/// Holds one connection at a time. The pool tests every returned connection with a round trip, which takes as long as most of
/// the relay's statements.
#[derive(Debug)]
pub(super) struct Session {
    pool: PgPool,
    kept: Option<PoolConnection<Postgres>>,
    since: Instant,
    known: HashSet<Backend>,
    has_new_backend: bool,
}

impl Session {
    pub(super) fn of(pool: PgPool) -> Self {
        Self { pool, kept: None, since: Instant::now(), known: HashSet::new(), has_new_backend: false }
    }

    /// Takes the connection. Pass it to [`Session::keep`] once its statements have succeeded. If it is dropped after a failure,
    /// it returns to the pool, which tests it.
    pub(super) async fn take(&mut self) -> sqlx::Result<PoolConnection<Postgres>> {
        if let Some(connection) = self.kept.take() {
            return Ok(connection);
        }
        let mut connection = self.pool.acquire().await?;
        let backend = backend(&mut connection).await?;
        if !self.known.contains(&backend) {
            self.has_new_backend = true;
            if self.known.len() >= KNOWN_MAX {
                self.known.clear();
            }
            self.known.insert(backend);
        }
        self.since = Instant::now();
        Ok(connection)
    }

    /// Drops the held connection if it is no longer trusted.
    pub(super) fn follow(&mut self, links: &Links) {
        self.kept.take_if(|_| !links.trusts(self.since.elapsed()));
    }

    /// Returns true once after connecting to an unknown backend. That is the only sign of a crash recovery, which loses
    /// unflushed writes: all backends are new, but the server keeps its start time.
    pub(super) fn take_has_new_backend(&mut self) -> bool {
        std::mem::take(&mut self.has_new_backend)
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
