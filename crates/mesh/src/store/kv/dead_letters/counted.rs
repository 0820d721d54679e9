//! How many letters wait, for the gauges.

use serde::Deserialize;
use tokio::time::Instant;

use super::{Letters, pattern};
use crate::delivery::dead_letter::State;
use crate::delivery::dead_letter::refusal::GOING_ON;
use crate::nats::bucket::KvError;

/// What is parked has to be read to be told apart. Whoever has read rests for so many times as long, however much there is.
const REST: u32 = 20;

/// How many letters there are of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Parked, and needing a person.
    pub(crate) parked: u64,
    /// Parked, and going on by themselves.
    pub(crate) going_on: u64,
    pub(crate) dead: u64,
}

/// What the last look has found.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    counts: Counts,
    /// The last write to the bucket before it: as long as that stays, so do the letters.
    last_write: Option<u64>,
    /// The next look comes no sooner.
    rests_until: Option<Instant>,
}

/// As much of a parked letter as tells what it needs.
#[derive(Debug, Deserialize)]
struct Parked {
    reason: String,
}

impl Letters {
    /// How many letters wait, as far as anything has changed since the `last` look.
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
        let going_on = parked.iter().filter(|letter| GOING_ON.contains(&letter.value.reason.as_str())).count();
        let counts = Counts {
            parked: (parked.len() - going_on) as u64,
            going_on: going_on as u64,
            dead: self.0.count(&pattern(State::Dead.as_str())).await?,
        };
        let rests_until = Some(Instant::now() + begun.elapsed() * REST);
        *last = Counted { counts, last_write: Some(last_write), rests_until };
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use async_nats::jetstream;
    use testkit::{Nats, NatsOptions, wait};
    use tokio::sync::Mutex;

    use super::*;
    use crate::base::config::NatsTls;
    use crate::base::context::ServiceContext;
    use crate::nats::bucket::Bucket;
    use crate::nats::{Broker, BrokerOptions};

    /// One mailbox that is full for a day wakes nobody.
    #[tokio::test]
    async fn letters_that_go_on_by_themselves_are_told_from_those_that_need_a_person() {
        let nats = Nats::start(NatsOptions::new()).await.unwrap();
        let jetstream = jetstream::new(nats.admin().await.unwrap());
        let config = jetstream::kv::Config { bucket: "dead_post".to_owned(), ..jetstream::kv::Config::default() };
        let store = jetstream.create_key_value(config).await.unwrap();
        let options = BrokerOptions { url: nats.url(), credentials: None, tls: NatsTls::default() };
        let context = ServiceContext::new("post", "test", Arc::new(crate::base::clock::System));
        let letters = Letters::new(Bucket::new(Broker::connect(options, context).await.unwrap(), "dead_post"));

        let counted = Mutex::new(Counted::default());
        let until = async |expected: Counts| {
            wait::until("the counts", Duration::from_secs(20), || async {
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
        // The next build cannot read it.
        store.put("parked.mail.a.1", r#"{"reason":"bad_body"}"#.into()).await.unwrap();
        until(Counts { parked: 2, going_on: 1, dead: 1 }).await;
    }
}
