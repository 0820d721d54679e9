//! Provokes a storm of redeliveries.

use std::time::Duration;

use anyhow::{Context, Result};
use async_nats::jetstream;
use async_nats::jetstream::consumer::Config;
use futures_util::future::try_join_all;
use sagamesh_testkit::wait;

use super::broker::{BROKER, STREAM, declare};
use super::run::{Run, hold};
use crate::schedule::{Process, Service};

/// The fail-point that makes every handler slow, inside its transaction.
const SLOW_HANDLERS: &str = "consume.before_commit=*:sleep:3000";
/// A third of a slow handler's duration, and of the interval at which services report progress.
const ACK_WAIT: Duration = Duration::from_secs(1);
/// Fewer messages than arrive while one slow handler runs.
const MAX_ACK_PENDING: i64 = 20;
/// How long the first redelivery may take, with other shops on the same two cores.
const AGAIN_LIMIT: Duration = Duration::from_secs(60);

impl Run<'_> {
    /// Slows the handlers of both replicas, and sets the consumer's `ack_wait` far below their duration. A service would not
    /// start consuming with that setting, but these processes are already running.
    pub(super) async fn redelivery_storm(&self, service: Service, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let processes = [0, 1].map(|replica| Process::new(service, replica));
        let _held =
            (self.lock(self.replica(processes[0]).name()).await, self.lock(self.replica(processes[1]).name()).await);
        let replicas = processes.map(|process| self.replica(process));
        try_join_all(replicas.map(|replica| replica.replace_with("MESH_FAILPOINT", SLOW_HANDLERS))).await?;

        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let declared =
            stream.consumer_info(service.of_shop().name()).await.context("read the durable consumer")?.config;
        let hasty = Config { ack_wait: ACK_WAIT, max_ack_pending: MAX_ACK_PENDING, ..declared.clone() };
        declare(&stream, hasty).await?;
        wait::until("a redelivery", AGAIN_LIMIT, || async {
            let durable = stream.consumer_info(service.of_shop().name()).await.map_err(|error| error.to_string())?;
            // Once the load has ended, there may be nothing to redeliver.
            let over = *self.accepted.borrow() == u32::MAX;
            if durable.num_redelivered > 0 || over { Ok(()) } else { Err(format!("{durable:?}")) }
        })
        .await?;
        hold(millis).await;
        declare(&stream, declared).await?;
        try_join_all(replicas.map(|replica| replica.replace_with("MESH_FAILPOINT", ""))).await.map(drop)
    }
}
