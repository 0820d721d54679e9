//! Counts dead letters for the gauges.

use serde::Deserialize;
use tokio::time::Instant;

use super::{Letters, pattern};
use crate::delivery::dead_letter::State;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::nats::bucket::KvError;

/// Parked entries must be read to be classified. To bound that cost, a count is followed by a pause this many times as long.
const PAUSE_FACTOR: u32 = 20;

/// The number of dead letters of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Parked, and waiting for an operator.
    pub(crate) parked: u64,
    /// Parked, and retried automatically.
    pub(crate) going_on: u64,
    pub(crate) dead: u64,
}

/// The cached result of the last count.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    counts: Counts,
    /// The bucket's last sequence before the count. While it is unchanged, so are the dead letters.
    last_write: Option<u64>,
    /// The earliest time of the next count.
    rests_until: Option<Instant>,
}

/// The only field of a parked entry that is needed to classify it.
#[derive(Debug, Deserialize)]
struct Parked {
    reason: String,
}

impl Letters {
    /// Counts the dead letters, reusing the `last` result if it is recent or nothing has changed.
    pub(crate) async fn count(&self, last: &mut Counted) -> Result<Counts, KvError> {
        let begun = Instant::now();
        if last.rests_until.is_some_and(|until| begun < until) {
            return Ok(last.counts);
        }
        let last_write = self.0.last_write().await?;
        if last.last_write == Some(last_write) {
            return Ok(last.counts);
        }
        let parked = self.0.read_all::<Parked>(&pattern(State::Parked.as_str())).await?;
        let going_on = parked.iter().filter(|letter| AUTO_RETRIED.contains(&letter.value.reason.as_str())).count();
        let counts = Counts {
            parked: (parked.len() - going_on) as u64,
            going_on: going_on as u64,
            dead: self.0.count(&pattern(State::Dead.as_str())).await?,
        };
        let rests_until = Some(Instant::now() + begun.elapsed() * PAUSE_FACTOR);
        *last = Counted { counts, last_write: Some(last_write), rests_until };
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use async_nats::jetstream;
    use sagamesh_testkit::{Nats, NatsOptions, wait};
    use tokio::sync::Mutex;

    use super::*;
    use crate::base::config::NatsTls;
    use crate::base::context::ServiceContext;
    use crate::nats::bucket::Bucket;
    use crate::nats::{Broker, BrokerOptions};

    /// Deliveries that retry automatically, as for a mailbox that is full for a day, must not alert an operator.
    #[tokio::test]
    async fn automatic_retries_are_counted_apart_from_manual_ones() {
        let nats = Nats::start(NatsOptions::new()).await.unwrap();
        let jetstream = jetstream::new(nats.admin().await.unwrap());
        let config = jetstream::kv::Config { bucket: "dead_post".to_owned(), ..jetstream::kv::Config::default() };
        let store = jetstream.create_key_value(config).await.unwrap();
        let options = BrokerOptions { url: nats.url(), credentials: None, tls: NatsTls::default() };
        let context = ServiceContext::new("post", "test", Arc::new(crate::base::clock::System));
        let letters = Letters::new(Bucket::new(Broker::connect(options, context).await.unwrap(), "dead_post"));

        let counted = Mutex::new(Counted::default());
        let until = async |expected: Counts| {
            wait::until("the counts", Duration::from_secs(60), || async {
                let counts = letters.count(&mut *counted.lock().await).await.map_err(|error| error.to_string())?;
                if counts == expected { Ok(()) } else { Err(format!("{counts:?}")) }
            })
            .await
            .unwrap();
        };
        for (place, reason) in [
            ("parked.mail.a.1", "retrying"),
            ("parked.mail.a.2", "behind"),
            ("parked.mail.b.3", "newer_version"),
            ("dead.mail.c.4", "rejected"),
            ("discarded.letter.mail.d.5", "behind"),
        ] {
            store.put(place, format!(r#"{{"reason":"{reason}"}}"#).into()).await.unwrap();
        }
        until(Counts { parked: 1, going_on: 2, dead: 1 }).await;
        // The next build cannot decode the event.
        store.put("parked.mail.a.1", r#"{"reason":"bad_body"}"#.into()).await.unwrap();
        until(Counts { parked: 2, going_on: 1, dead: 1 }).await;
    }
}
