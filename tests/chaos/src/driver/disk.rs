//! Injects disk faults.

use std::time::Duration;

use acceptance::shop;
use anyhow::Result;
use sagamesh_testkit::{BadFlushes, ChildProcess, Nats, wait};

use super::broker::BROKER;
use super::cluster;
use super::run::{Run, hold};

/// How long it may take until a server under load flushes.
const FLUSH_WITHIN: Duration = Duration::from_secs(30);

/// Makes a server's flushes fail, until `millis` after the first failure.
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
        let _held = self.lock(BROKER).await;
        let nats = self.writer().await?;
        let slow = BadFlushes::slow(&nats.process(), Duration::from_millis(delay_millis)).await?;
        hold(millis).await;
        Ok(slow.detach().await?)
    }

    /// Fills a nats-server's disk. The server stores nothing more until it is restarted, even after space is freed.
    pub(super) async fn fill_disk(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let nats = self.writer().await?;
        nats.disk()?.fill()?;
        hold(millis).await;
        nats.disk()?.free()?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// Makes every write of a nats-server fail. The server recovers from this only with a restart, too.
    pub(super) async fn fail_writes(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let nats = self.writer().await?;
        nats.process().fail_writes(true)?;
        hold(millis).await;
        nats.process().fail_writes(false)?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// Makes a nats-server's flushes fail, while its writes succeed.
    pub(super) async fn fail_flushes(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let nats = self.writer().await?;
        fail_flushes_of(&nats.process(), millis).await?;
        nats.restart().await?;
        self.shop.servers().broker().ready().await
    }

    /// The nats-server whose disk is faulted: in a cluster, the stream's leader.
    async fn writer(&self) -> Result<&Nats> {
        match self.shop.servers().broker() {
            shop::Broker::Alone(nats) => Ok(nats),
            shop::Broker::Cluster(cluster) => Ok(cluster.node(cluster::which(cluster, true).await?)),
        }
    }
}
