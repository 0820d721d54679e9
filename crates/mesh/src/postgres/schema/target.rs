//! Opens the connections of a migration.

use std::io::ErrorKind;
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use tokio::time::Instant;

use crate::base::config::DatabaseUrl;
use crate::base::errors::describe;
use crate::postgres::errors::is_outage;
use crate::postgres::{pooler, sandboxed};

/// How long `migrate` waits for its database. A process manager gives up on a program that fails at once, again and again.
const REACHED_WITHIN: Duration = Duration::from_secs(60);
const TRY_EVERY: Duration = Duration::from_secs(1);

/// The database to migrate.
pub(crate) trait Target: Sync {
    /// The options of a connection that is opened now.
    fn options(&self) -> PgConnectOptions;
}

impl Target for PgConnectOptions {
    fn options(&self) -> PgConnectOptions {
        self.clone()
    }
}

/// A database that has answered. Its password and its certificates are read for each connection, since a migration may outlast them.
pub(crate) struct Reached<'a> {
    url: &'a DatabaseUrl,
    accepted: PgConnectOptions,
}

impl<'a> Reached<'a> {
    /// Waits until the database takes a connection with this `application_name`.
    pub(crate) async fn wait_for(url: &'a DatabaseUrl, name: &str) -> sqlx::Result<Self> {
        sandboxed::check_address(&url.plain_options(name))?;
        let deadline = Instant::now() + REACHED_WITHIN;
        loop {
            match pooler::accepted(url.connect_options(name), url.plain_options(name)).await {
                Err(error) if may_pass(&error) && Instant::now() < deadline => {
                    tracing::warn!(error = describe(&error), "the database cannot be reached yet");
                    tokio::time::sleep(TRY_EVERY).await;
                }
                accepted => return Ok(Self { url, accepted: accepted? }),
            }
        }
    }
}

impl Target for Reached<'_> {
    fn options(&self) -> PgConnectOptions {
        self.url.with_current_files(&self.accepted)
    }
}

/// Waiting does not repair a certificate, whose refusal arrives as invalid data.
fn may_pass(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Tls(_) => false,
        sqlx::Error::Io(error) => error.kind() != ErrorKind::InvalidData,
        other => is_outage(other),
    }
}

#[cfg(test)]
mod tests {
    use sagamesh_testkit::{Postgres, PostgresOptions};
    use sqlx::migrate::Migrator;
    use sqlx::{Connection, PgConnection};

    use super::*;
    use crate::postgres::schema::migrate_service;

    #[tokio::test]
    async fn a_migration_waits_for_its_database_and_reads_its_password_again() {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        postgres.create_role_database("orders", "orders").await.unwrap();
        let folder = sagamesh_testkit::scratch::dir("password").unwrap();
        let file = folder.path().join("token");
        let change_password = async |password: &str| {
            let mut admin = PgConnection::connect(&postgres.url("postgres")).await.unwrap();
            let alter = sqlx::AssertSqlSafe(format!("alter role orders password '{password}'"));
            sqlx::raw_sql(alter).execute(&mut admin).await.unwrap();
            std::fs::write(&file, password).unwrap();
        };
        change_password("first").await;
        let url = format!("postgres://orders@{}/orders?password_file={}", postgres.address(), file.display());
        let url: DatabaseUrl = url.parse().unwrap();

        postgres.stop().await.unwrap();
        let (reached, restarted) = tokio::join!(biased; Reached::wait_for(&url, "migrate"), postgres.restart());
        restarted.unwrap();
        change_password("second").await;
        migrate_service(&reached.unwrap(), "orders", &Migrator::DEFAULT).await.unwrap();
    }
}
