//! Copies of a server: a streaming replica with a failover to it, and a backup that is recovered to a point in time.

use std::fs;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tempfile::TempDir;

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

/// A base backup. Dropping it deletes it.
#[derive(Debug)]
pub struct PostgresBackup(TempDir);

impl Postgres {
    /// Starts a replica from a base backup.
    ///
    /// # Errors
    /// Those of [`start`](Postgres::start), and [`Error::Unusable`] when the backup fails.
    pub async fn replica(&self) -> Result<PostgresReplica> {
        self.start_from(&self.back_up().await?, self.launcher.options.clone()).await.map(PostgresReplica)
    }

    /// Starts another server from a backup, with all that this one had committed before `time`. This server has to have the log
    /// since the backup, so set its `wal_keep_size`.
    ///
    /// # Errors
    /// Those of [`start`](Postgres::start), and [`Error::NotReady`] when nothing was committed after that time.
    pub async fn recover(&self, backup: &PostgresBackup, time: &str) -> Result<Postgres> {
        let options = self.launcher.options.clone().setting("recovery_target_time", time);
        let options = options.setting("recovery_target_inclusive", "off").setting("recovery_target_action", "promote");
        let recovered = self.start_from(backup, options).await?;
        recovered.until("select not pg_is_in_recovery()").await.map(|()| recovered)
    }

    /// Takes a base backup.
    ///
    /// # Errors
    /// [`Error::Unusable`] when the backup fails.
    pub async fn back_up(&self) -> Result<PostgresBackup> {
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
        Ok(PostgresBackup(scratch))
    }

    /// Starts a standby that follows this server.
    async fn start_from(&self, backup: &PostgresBackup, options: PostgresOptions) -> Result<Postgres> {
        let options = PostgresOptions { home: None, port: None, disk_bytes: None, ..options };
        let mut launcher = Launcher::prepare(self.launcher.programs.clone(), options).await?;
        replace_data(&launcher, &backup.0.path().join("data")).await?;
        let server = Mutex::new(Arc::new(launcher.launch_anywhere().await?));
        Ok(Postgres { server, launcher, password: self.password.clone() })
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
    let from = with.to_owned();
    let to = launcher.data();
    let account = launcher.account.clone();
    install::blocking(move || {
        let replaced = fs::remove_dir_all(&to).and_then(|()| data::copy(&from, &to, account.as_ref()));
        replaced.map_err(Error::io(format!("replace the data directory {}", to.display())))
    })
    .await
}
