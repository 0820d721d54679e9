//! An asynchronous streaming replica, and a failover to it.

use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::data::{self, SUPERUSER};
use super::launcher::Launcher;
use super::{Postgres, PostgresOptions};
use crate::error::{Error, Result};
use crate::{install, scratch, wait};

/// How long a replica may take to catch up, or to leave its primary.
const FOLLOW_LIMIT: Duration = Duration::from_secs(60);

/// A standby server. Dropping it stops it.
#[derive(Debug)]
pub struct PostgresReplica(Postgres);

impl Postgres {
    /// Starts a replica from a base backup.
    ///
    /// # Errors
    /// Those of [`start`](Postgres::start), and [`Error::Unusable`] when the backup fails.
    pub async fn replica(&self) -> Result<PostgresReplica> {
        let options = PostgresOptions { home: None, port: None, disk_bytes: None, ..self.launcher.options.clone() };
        let mut launcher = Launcher::prepare(self.launcher.programs.clone(), options).await?;
        let scratch = scratch::dir("backup")?;
        let copy = scratch.path().join("data");
        let mut backup = Command::new(self.programs().join("pg_basebackup"));
        backup.arg("--host").arg(self.launcher.socket.path()).args(["--port", &self.address().port().to_string()]);
        backup.args([
            "--username",
            SUPERUSER,
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--no-sync",
            "--no-manifest",
        ]);
        backup.arg("--pgdata").arg(&copy);
        let output = install::blocking(move || backup.output().map_err(Error::io("run pg_basebackup"))).await?;
        if !output.status.success() {
            return Err(Error::Unusable(format!("pg_basebackup failed: {}", String::from_utf8_lossy(&output.stderr))));
        }
        replace_data(&launcher, &copy).await?;
        let server = Mutex::new(Arc::new(launcher.launch_anywhere().await?));
        Ok(PostgresReplica(Postgres { server, launcher, password: self.password.clone() }))
    }

    /// Waits until the replica has replayed everything committed so far, then stops it, so that it gets no later commit.
    ///
    /// # Errors
    /// [`Error::Database`], or [`Error::NotReady`] when it does not catch up.
    pub async fn leave_behind(&self, PostgresReplica(replica): &PostgresReplica) -> Result<()> {
        let mut primary = self.connect().await?;
        let position = sqlx::query_scalar("select pg_current_wal_flush_lsn()::text").fetch_one(&mut primary).await;
        let position: String = position.map_err(Error::database("ask for the position in the log"))?;
        replica.until(&format!("select pg_last_wal_replay_lsn() >= '{position}'")).await?;
        replica.detach().await
    }

    /// Kills this server, gives its address to the replica, and promotes that. What the replica did not get is lost.
    ///
    /// # Errors
    /// Those of [`start`](Postgres::start).
    pub async fn fail_over(&self, PostgresReplica(replica): PostgresReplica) -> Result<()> {
        self.kill9().await;
        data::remove_remains(&self.data_directory());
        if replica.process().is_running() {
            replica.detach().await?;
        }
        replace_data(&self.launcher, &replica.data_directory()).await?;
        let server = self.launcher.launch().await?;
        *self.server.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(server);
        self.execute("select pg_promote()").await
    }

    /// Stops a replica, which follows no primary at its next start. A reload of the setting is not enough: it takes effect some
    /// time later, and `pg_stat_wal_receiver` shows no streaming while the receiver is still connecting or already stopping.
    async fn detach(&self) -> Result<()> {
        self.execute("alter system set primary_conninfo = ''").await?;
        self.stop().await
    }

    async fn until(&self, condition: &str) -> Result<()> {
        let held = wait::until(condition, FOLLOW_LIMIT, || async {
            let mut connection = self.launcher.connect().await.map_err(|error| error.to_string())?;
            let holds = sqlx::query_scalar(sqlx::AssertSqlSafe(condition)).fetch_one(&mut connection).await;
            if holds.map_err(|error| error.to_string())? { Ok(()) } else { Err("false".to_owned()) }
        });
        held.await.map_err(|timed_out| self.process().not_ready(timed_out))
    }
}

async fn replace_data(launcher: &Launcher, with: &std::path::Path) -> Result<()> {
    let (from, to, account) = (with.to_owned(), launcher.data(), launcher.account.clone());
    install::blocking(move || {
        let replaced = fs::remove_dir_all(&to).and_then(|()| data::copy(&from, &to, account.as_ref()));
        replaced.map_err(Error::io(format!("replace the data directory {}", to.display())))
    })
    .await
}
