//! Verifies that the poller's stream holds every event once, and counts the events that are out of order.

use std::collections::{HashMap, HashSet};

use anyhow::ensure;
use async_nats::jetstream;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use futures_util::StreamExt;
use serde::Deserialize;
use uuid::Uuid;

use crate::rig::Rig;

/// The body of an event, in the poller's outbox.
#[derive(Deserialize)]
struct Body {
    /// The key.
    id: Uuid,
    /// The event's position in commit order.
    number: usize,
}

/// The events read from a stream so far.
#[derive(Default)]
struct Seen {
    numbers: HashSet<usize>,
    latest: HashMap<Uuid, usize>,
    reordered: usize,
}

/// Reads the whole stream, and returns how many events came after a later one of their key.
pub(super) async fn reordered(rig: &Rig, stream: &str, committed: usize) -> anyhow::Result<usize> {
    let stream = jetstream::new(rig.nats.admin().await?).get_stream(stream).await?;
    let stored = usize::try_from(stream.cached_info().state.messages)?;
    let config =
        pull::Config { ack_policy: AckPolicy::None, deliver_policy: DeliverPolicy::All, ..pull::Config::default() };
    let mut messages = stream.create_consumer(config).await?.messages().await?.take(stored);
    let mut seen = Seen::default();
    while let Some(message) = messages.next().await {
        seen.add(&serde_json::from_slice(&message?.payload)?)?;
    }
    seen.all(committed)
}

impl Seen {
    fn add(&mut self, body: &Body) -> anyhow::Result<()> {
        ensure!(self.numbers.insert(body.number), "event {} was stored twice", body.number);
        let latest = self.latest.entry(body.id).or_insert(body.number);
        self.reordered += usize::from(body.number < *latest);
        *latest = body.number.max(*latest);
        Ok(())
    }

    fn all(&self, committed: usize) -> anyhow::Result<usize> {
        let held = (0..committed).filter(|number| self.numbers.contains(number)).count();
        ensure!(held == committed, "{committed} events were committed, {held} of them are in the stream");
        ensure!(self.numbers.len() == committed, "the stream holds events that were not committed");
        Ok(self.reordered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks events given as pairs of key and number.
    fn read(events: &[(u128, usize)], committed: usize) -> anyhow::Result<usize> {
        let mut seen = Seen::default();
        for (key, number) in events {
            seen.add(&Body { id: Uuid::from_u128(*key), number: *number })?;
        }
        seen.all(committed)
    }

    #[test]
    fn order_counts_within_a_key_only() {
        assert_eq!(read(&[(2, 1), (1, 0), (2, 3), (1, 2)], 4).unwrap(), 0);
        // 0 and 1 come after 2, which has the same key.
        assert_eq!(read(&[(1, 2), (1, 0), (1, 1), (1, 3)], 4).unwrap(), 2);
    }

    #[test]
    fn lost_duplicate_and_unknown_events_are_refused() {
        assert!(read(&[(1, 0), (1, 2)], 3).is_err());
        assert!(read(&[(1, 0), (1, 1), (1, 1)], 2).is_err());
        assert!(read(&[(1, 0), (1, 1), (1, 7)], 2).is_err());
    }
}
