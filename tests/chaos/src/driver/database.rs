//! Injects faults into PostgreSQL.

use std::time::Duration;

use anyhow::{Result, ensure};
use sagamesh_testkit::{BadFlushes, Postgres, wait};

use super::disk;
use super::run::{Run, hold};
use crate::schedule::Service;

/// Writes more WAL than the server has room for, without using a table.
const FILL_LOG: &str =
    "select pg_logical_emit_message(true, 'full', repeat('x', 1000000)) from generate_series(1, 300)";
/// How long it may take until all of a server's processes are slowed. One that started meanwhile may still flush for the others.
const SLOW_WITHIN: Duration = Duration::from_secs(30);
/// More rows than two of the janitor's statements delete.
const OLD_REPLIES: i64 = 2_500;
/// Their age: past the default retention.
const OLD_DAYS: u32 = 30;
/// The janitor runs about once a minute, and two of its processes may be killed first.
const REMOVED_WITHIN: Duration = Duration::from_secs(300);

impl Run<'_> {
    pub(super) async fn crash_database(&self, service: Service, millis: u64) -> Result<()> {
        self.exclusively(service, async |postgres| {
            postgres.kill9().await;
            hold(millis).await;
            Ok(postgres.restart().await?)
        })
        .await
    }

    pub(super) async fn restart_database(&self, service: Service) -> Result<()> {
        self.exclusively(service, async |postgres| Ok(postgres.restart().await?)).await
    }

    pub(super) async fn fail_over(&self, service: Service, millis: u64) -> Result<()> {
        self.exclusively(service, async |_| self.shop.fail_over(service.of_shop(), hold(millis)).await).await
    }

    /// Skews the server's clock. Takes only the clock's lock, so that another fault may kill the server meanwhile.
    pub(super) async fn wrong_database_clock(&self, service: Service, seconds: i64, millis: u64) -> Result<()> {
        let postgres = self.shop.servers().postgres(service.of_shop())?;
        let _held = self.lock(&format!("clock of {}", postgres.address())).await;
        postgres.put_clock(seconds)?;
        hold(millis).await;
        Ok(postgres.put_clock(0)?)
    }

    pub(super) async fn end_sessions(&self, service: Service) -> Result<()> {
        const END: &str = "select pg_terminate_backend(pid) from pg_stat_activity
                           where datname = current_database() and usename <> current_user";
        self.exclusively(service, async |_| self.shop.servers().execute(service.of_shop(), END.to_owned()).await).await
    }

    pub(super) async fn lock_outbox(&self, service: Service, millis: u64) -> Result<()> {
        let seconds = Duration::from_millis(millis).as_secs_f64();
        // Statements that are sent together run in one transaction.
        let lock = format!("lock table mesh.outbox in exclusive mode; select pg_sleep({seconds})");
        self.exclusively(service, async |_| self.shop.servers().execute(service.of_shop(), lock).await).await
    }

    pub(super) async fn lock_stock(&self, millis: u64) -> Result<()> {
        let service = Service::Inventory;
        let seconds = Duration::from_millis(millis).as_secs_f64();
        // Skip locked rows, so that this session is never a deadlock victim. A later pass locks the skipped rows.
        let take = "select from stock for update skip locked; select pg_sleep(0.1);".repeat(5);
        let lock = format!("{take} select pg_sleep({seconds})");
        self.exclusively(service, async |_| self.shop.servers().execute(service.of_shop(), lock).await).await
    }

    pub(super) async fn use_up_sessions(&self, service: Service, millis: u64) -> Result<()> {
        self.exclusively(service, async |_| {
            let sessions = self.shop.servers().use_up_sessions(service.of_shop()).await?;
            hold(millis).await;
            sessions.end().await;
            Ok(())
        })
        .await
    }

    pub(super) async fn stay_in_transaction(&self, service: Service, millis: u64) -> Result<()> {
        let seconds = Duration::from_millis(millis).as_secs_f64();
        // Hold both a transaction id and a snapshot, so that neither the vacuum horizon nor the oldest running id can advance.
        let transaction = format!(
            "begin isolation level repeatable read; select pg_current_xact_id(), count(*) from mesh.outbox;
             select pg_sleep({seconds}); commit"
        );
        self.exclusively(service, async |_| self.shop.servers().execute(service.of_shop(), transaction).await).await
    }

    /// Delays every flush of a server, which delays commits and everything that waits for them.
    pub(super) async fn slow_database_disk(&self, service: Service, delay_millis: u64, millis: u64) -> Result<()> {
        let delay = Duration::from_millis(delay_millis);
        self.exclusively(service, async |postgres| {
            let slow = BadFlushes::slow(&postgres.process(), delay).await?;
            // Verify the delay: a server that does not flush would be as fast as before, and the run would prove nothing.
            wait::until("a commit to wait for the slow disk", SLOW_WITHIN, || async {
                let commit = self.shop.servers().commit_time(service.of_shop()).await;
                let took = commit.map_err(|error| format!("{error:#}"))?;
                if took >= delay { Ok(()) } else { Err(format!("one took {} ms", took.as_millis())) }
            })
            .await?;
            hold(millis).await;
            Ok(slow.detach().await?)
        })
        .await
    }

    /// Makes a server's flushes fail. It then cannot know what is on its disk, and crashes.
    pub(super) async fn fail_database_flushes(&self, service: Service, millis: u64) -> Result<()> {
        self.exclusively(service, async |postgres| {
            disk::fail_flushes_of(&postgres.process(), millis).await?;
            // If its crash recovery has failed too, PostgreSQL 18.6 stays "in recovery mode" and ignores a request to stop.
            postgres.kill9().await;
            Ok(postgres.restart().await?)
        })
        .await
    }

    pub(super) async fn expire(&self, service: Service) -> Result<()> {
        self.shop.servers().add_old_replies(service.of_shop(), OLD_REPLIES, OLD_DAYS).await
    }

    /// Waits until the janitor has deleted the [expired rows](Run::expire).
    ///
    /// The janitor of a service that writes no events runs only every ten minutes. So each count also takes an outbox sequence, as a
    /// transaction that publishes and rolls back does.
    pub(super) async fn until_removed(&self, service: Service) -> Result<()> {
        const OLD: &str = "select count(*) from mesh.idempotency
                           where operation = 'of-the-past' and (select nextval('mesh.outbox_seq_seq')) > 0";
        self.shop.servers().until_none(service.of_shop(), "replies past their retention", OLD, REMOVED_WITHIN).await
    }

    /// Fills a server's disk. With `log`, also exhausts the WAL, so that even in-place changes fail.
    pub(super) async fn fill_database_disk(&self, service: Service, log: bool, millis: u64) -> Result<()> {
        self.exclusively(service, async |postgres| {
            postgres.disk()?.fill()?;
            if log {
                let written = self.shop.servers().execute(service.of_shop(), FILL_LOG.to_owned()).await;
                ensure!(written.is_err(), "the log of PostgreSQL still had room");
            }
            hold(millis).await;
            postgres.disk()?.free()?;
            Ok(postgres.recovered().await?)
        })
        .await
    }

    /// Applies a fault to a service's server, while holding the lock that excludes other faults.
    pub(super) async fn exclusively(
        &self,
        service: Service,
        fault: impl AsyncFnOnce(&Postgres) -> Result<()>,
    ) -> Result<()> {
        let postgres = self.shop.servers().postgres(service.of_shop())?;
        let _held = self.lock(&postgres.address().to_string()).await;
        fault(postgres).await
    }
}
