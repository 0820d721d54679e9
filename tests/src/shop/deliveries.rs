//! Compares what the durable consumers have delivered with what the stream holds for them.

use std::future::ready;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use futures_util::TryStreamExt;
use sagamesh_testkit::wait;

use super::{Mails, Replica, Shop};
use crate::checker::Stored;

const STREAM: &str = "EVT";
/// The number of buckets that the replicas of a service divide among themselves.
const BUCKETS: usize = 64;
/// How long they may take to do so, with another test on the same two cores.
const SHARED_LIMIT: Duration = Duration::from_secs(60);

/// The counts of one durable consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliveries {
    /// The consumer's name.
    pub service: String,
    /// The messages of the stream that match its filters.
    pub events: usize,
    /// Its deliveries, including redeliveries.
    pub delivered: usize,
}

impl Shop {
    /// The counts of each durable consumer, given the [stream's messages](Shop::stream).
    ///
    /// # Errors
    /// When the consumers cannot be read.
    pub async fn deliveries(&self, stored: &[Stored]) -> Result<Vec<Deliveries>> {
        let stream = jetstream::new(self.nats().admin().await?).get_stream(STREAM).await?;
        let mut durables = stream.consumers().try_filter(|durable| ready(durable.config.durable_name.is_some()));
        let mut counts = Vec::new();
        while let Some(durable) = durables.try_next().await? {
            let filters = &durable.config.filter_subjects;
            let is_subscribed =
                |subject: &str| filters.iter().any(|filter| subject.starts_with(filter.trim_end_matches("*.*")));
            let events = stored.iter().filter(|stored| is_subscribed(&stored.subject)).count();
            let delivered = usize::try_from(durable.delivered.consumer_sequence)?;
            counts.push(Deliveries { service: durable.name, events, delivered });
        }
        Ok(counts)
    }

    /// Waits until the replicas of each service own equal shares of its buckets. Until then, a handover may redeliver events.
    ///
    /// # Errors
    /// When they do not in time.
    pub async fn buckets_shared(&self) -> Result<()> {
        for replicas in self.replicas.values().map(Vec::as_slice).chain(self.mails.iter().map(Mails::replicas)) {
            let poll = || async { self.has_equal_shares(replicas).await.map_err(|error| format!("{error:#}")) };
            wait::until("the replicas to share the buckets", SHARED_LIMIT, poll).await?;
        }
        Ok(())
    }

    async fn has_equal_shares(&self, replicas: &[Replica]) -> Result<()> {
        let mut shares = Vec::new();
        for replica in replicas {
            let replica = replica.sidecar().unwrap_or(replica);
            let url = format!("http://{}/metrics", replica.address().await?);
            let metrics = self.http.get(url).send().await?.text().await?;
            let share = metrics.lines().find_map(|line| line.strip_prefix("consumer_buckets ")?.parse::<usize>().ok());
            shares.push((replica.name(), share.with_context(|| format!("{} owns no buckets", replica.name()))?));
        }
        let counts = || shares.iter().map(|(_, share)| *share);
        let is_even = counts().all(|share| share >= BUCKETS / replicas.len());
        ensure!(is_even && counts().sum::<usize>() == BUCKETS, "the shares are {shares:?}");
        Ok(())
    }
}
