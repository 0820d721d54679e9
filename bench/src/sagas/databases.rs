//! Starts the PostgreSQL servers of a trial, with the same build and settings for every system.

use futures_util::future::try_join_all;
use sqlx::{Connection, PgConnection};
use testkit::{Postgres, PostgresOptions};

use super::cpu::Part;

/// The databases that every system has.
pub(super) const BUSINESS: [&str; 3] = ["orders", "payments", "inventory"];

pub(super) struct Databases {
    /// One shared server, or one per database.
    pub(super) servers: Vec<Postgres>,
    names: Vec<&'static str>,
}

impl Databases {
    /// Creates an empty database and a role for each name.
    pub(super) async fn start(names: Vec<&'static str>, separate: bool, statements: bool) -> anyhow::Result<Self> {
        // 128 MB is PostgreSQL's default, which the test kit lowers. A saga ends at the timestamp of a commit.
        let mut options =
            PostgresOptions::new().setting("shared_buffers", "128MB").setting("track_commit_timestamp", "on");
        if statements {
            options = super::statements::enable(options).await?;
        }
        let count = if separate { names.len() } else { 1 };
        let servers = try_join_all((0..count).map(|_| Postgres::start(options.clone()))).await?;
        let databases = Self { servers, names };
        for name in &databases.names {
            databases.server(name).create_role_database(name, name).await?;
        }
        Ok(databases)
    }

    fn server(&self, name: &str) -> &Postgres {
        let index = self.names.iter().position(|known| *known == name).unwrap_or_default();
        &self.servers[index % self.servers.len()]
    }

    /// The URL for the database's owner.
    pub(super) fn url(&self, name: &str) -> String {
        self.server(name).url_for(name, name)
    }

    /// Connects as the superuser, which distinguishes the benchmark's statements from the system's.
    pub(super) async fn connect(&self, name: &str) -> sqlx::Result<PgConnection> {
        PgConnection::connect(&self.server(name).url(name)).await
    }

    /// The number of transactions that have written so far, on all servers. Savepoints that have written count too.
    pub(super) async fn commits(&self) -> sqlx::Result<i64> {
        let mut commits = 0;
        for server in &self.servers {
            let next = sqlx::query_scalar::<_, i64>("select pg_snapshot_xmax(pg_current_snapshot())::text::bigint");
            commits += next.fetch_one(&mut PgConnection::connect(&server.url("postgres")).await?).await?;
        }
        Ok(commits)
    }

    pub(super) fn parts(&self) -> Vec<Part> {
        match &self.servers[..] {
            [only] => vec![Part::new("PostgreSQL", only.pid())],
            servers => {
                let part = |(server, name): (&Postgres, _)| Part::new(format!("PostgreSQL of {name}"), server.pid());
                servers.iter().zip(&self.names).map(part).collect()
            }
        }
    }
}
