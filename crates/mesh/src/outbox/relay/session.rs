//! Holds a database connection for the relay between its statements.

use std::collections::HashSet;

use sqlx::pool::PoolConnection;
use sqlx::{PgPool, Postgres};
use time::OffsetDateTime;

use crate::base::links::Links;
use crate::postgres::kept::{Keeper, Place};

/// The number of remembered backends: many more than the pool has at a time.
const KNOWN_MAX: usize = 64;

/// A PostgreSQL backend, identified by the server's start time and its process id.
type Backend = (OffsetDateTime, i32);

/// [Keeps](crate::postgres::kept) one connection at a time, and notices when its backend is a new one.
#[derive(Debug)]
pub(super) struct Session {
    keeper: Keeper<PoolConnection<Postgres>>,
    /// The place of the connection that is in use.
    place: Option<Place>,
    known: HashSet<Backend>,
    has_new_backend: bool,
}

impl Session {
    pub(super) fn of(pool: PgPool, links: &Links) -> Self {
        let keeper = Keeper::with_places(pool, links.clone(), 1);
        Self { keeper, place: None, known: HashSet::new(), has_new_backend: false }
    }

    /// Takes the connection. Pass it to [`Session::keep`] once its statements have succeeded. If it is dropped after a failure,
    /// it returns to the pool, which tests it.
    pub(super) async fn take(&mut self) -> sqlx::Result<PoolConnection<Postgres>> {
        self.place = None;
        if let Some((connection, place)) = self.keeper.take() {
            self.place = Some(place);
            return Ok(connection);
        }
        let (mut connection, place) = self.keeper.admit(self.keeper.pool().acquire()).await?;
        let backend = backend(&mut connection).await?;
        if !self.known.contains(&backend) {
            self.has_new_backend = true;
            if self.known.len() >= KNOWN_MAX {
                self.known.clear();
            }
            self.known.insert(backend);
        }
        self.place = place;
        Ok(connection)
    }

    /// Returns true once after connecting to an unknown backend. That is the only sign of a crash recovery, which loses
    /// unflushed writes: all backends are new, but the server keeps its start time.
    pub(super) fn take_has_new_backend(&mut self) -> bool {
        std::mem::take(&mut self.has_new_backend)
    }

    pub(super) fn keep(&mut self, connection: PoolConnection<Postgres>) {
        if let Some(place) = self.place.take().filter(|place| self.keeper.may_keep(place)) {
            self.keeper.keep(connection, place);
        }
    }
}

async fn backend(connection: &mut PoolConnection<Postgres>) -> sqlx::Result<Backend> {
    sqlx::query!(r#"select pg_postmaster_start_time() as "server!", pg_backend_pid() as "process!""#)
        .map(|row| (row.server, row.process))
        .fetch_one(&mut **connection)
        .await
}
