//! Starts the PostgreSQL server of a trial, with the same build and settings for every system.

use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::{Connection, PgConnection};

/// The databases that every system has.
pub(super) const BUSINESS: [&str; 3] = ["orders", "payments", "inventory"];

pub(super) struct Databases {
    pub(super) server: Postgres,
}

impl Databases {
    /// Creates an empty database and a role for each name.
    pub(super) async fn start(names: &[&str], statements: bool) -> anyhow::Result<Self> {
        // 128 MB is PostgreSQL's default, which the test kit lowers. A saga ends at the timestamp of a commit.
        let mut options =
            PostgresOptions::new().setting("shared_buffers", "128MB").setting("track_commit_timestamp", "on");
        if statements {
            options = super::statements::enable(options).await?;
        }
        let server = Postgres::start(options).await?;
        for &name in names {
            server.create_role_database(name, name).await?;
        }
        Ok(Self { server })
    }

    /// The URL for the database's owner.
    pub(super) fn url(&self, name: &str) -> String {
        self.server.url_for(name, name)
    }

    /// Connects as the superuser, which distinguishes the benchmark's statements from the system's.
    pub(super) async fn connect(&self, name: &str) -> sqlx::Result<PgConnection> {
        PgConnection::connect(&self.server.url(name)).await
    }

    /// The number of transactions that have written so far. Savepoints that have written count too.
    pub(super) async fn commits(&self) -> sqlx::Result<i64> {
        let next = sqlx::query_scalar("select pg_snapshot_xmax(pg_current_snapshot())::text::bigint");
        next.fetch_one(&mut self.connect("postgres").await?).await
    }
}
