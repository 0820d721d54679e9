//! Faults of disks.

use std::time::Duration;

use acceptance::shop;
use anyhow::Result;
use testkit::{BadFlushes, ChildProcess, Nats, wait};

use super::broker::BROKER;
use super::cluster;
use super::run::{Run, hold};

/// How long it may take until a server under load flushes.
const FLUSH_WITHIN: Duration = Duration::from_secs(30);

/// Has the flushes of a server fail, for so long after the first that did.
pub(super) async fn fail_flushes_of(server: &ChildProcess, millis: u64) -> Result<()> {
    let failing = BadFlushes::failing(server).await?;
    let failed = || async { if failing.has_failed() { Ok(()) } else { Err("there was none") } };
    wait::until("a flush to fail", FLUSH_WITHIN, failed).await?;
    hold(millis).await;
    Ok(failing.detach().await?)
}

impl Run<'_> {
    /// Delays every flush of a nats-server.
    pub(super) async fn slow_disk(&self, delay_millis: u64, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let nats = self.writer().await?;
        let slow = BadFlushes::slow(&nats.process(), Duration::from_millis(delay_millis)).await?;
        hold(millis).await;
        Ok(slow.detach().await?)
    }

    /// Leaves a nats-server no room. It stores nothing more until it is restarted, however much room there is by then.
    pub(super) async fn fill_disk(&self, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let nats = self.writer().await?;
        nats.disk()?.fill()?;
        hold(millis).await;
        nats.disk()?.free()?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// Has the disk of a nats-server refuse every write. That, too, ends for the server only with a restart.
    pub(super) async fn fail_writes(&self, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let nats = self.writer().await?;
        nats.process().fail_writes(true)?;
        hold(millis).await;
        nats.process().fail_writes(false)?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// Has the disk of a nats-server take every write, and report an error when it is to keep it.
    pub(super) async fn fail_flushes(&self, millis: u64) -> Result<()> {
        let lock = self.lock(BROKER);
        let _held = lock.lock().await;
        let nats = self.writer().await?;
        fail_flushes_of(&nats.process(), millis).await?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// The nats-server whose disk decides: of three, the one that leads the stream.
    async fn writer(&self) -> Result<&Nats> {
        match self.shop.servers().broker() {
            shop::Broker::Alone(nats) => Ok(nats),
            shop::Broker::Cluster(cluster) => Ok(cluster.node(cluster::which(cluster, true).await?)),
        }
    }
}
