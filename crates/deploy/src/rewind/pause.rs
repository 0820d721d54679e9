//! Keeps a durable consumer from delivering while it is reset.
//!
//! A cluster does not order a reset against the deliveries that it is still replicating, and a reset starts the delivery numbers
//! again. Without a quiet time on both sides of it, a replica could take a delivery from before the reset for one after it.

use std::time::Duration;

use anyhow::{Context, ensure};
use cli_base::output::say;
use client::STREAM;
use client::broker::{ANSWER_WITHIN, Broker};
use client::jetstream::ConsumerInfo;
use envelope::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::consumer_info;

/// The consumer resumes by itself after this time, in case `meshctl` dies.
const PAUSE_FOR: Duration = Duration::from_secs(10);

/// How long nothing is delivered before the reset, and after it.
const QUIET: Duration = Duration::from_secs(1);

/// How much of the pause must be left for the reset and the quiet time after it.
const LEFT_MIN: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A pause of a service's durable consumer.
pub(super) struct Pause<'a> {
    broker: &'a Broker,
    service: &'a str,
    /// The deadline that the rewind sets. `None` if an operator's pause lasts long enough.
    own: Option<Timestamp>,
    /// The deadline of an operator's pause, as the server wrote it, or null.
    earlier: Value,
}

impl<'a> Pause<'a> {
    /// Asks the server to pause the consumer, whose current state is `info`.
    pub(super) async fn begin(broker: &'a Broker, service: &'a str, info: &ConsumerInfo) -> anyhow::Result<Self> {
        let earlier = if info.paused { info.config["pause_until"].clone() } else { Value::Null };
        let pause = Self { broker, service, own: own_deadline(info)?, earlier };
        if let Some(own) = pause.own {
            pause.request(json!(own), "paused").await?;
        }
        Ok(pause)
    }

    /// Waits until the deliveries in flight have arrived, and returns the consumer's state.
    pub(super) async fn drain(&self) -> anyhow::Result<ConsumerInfo> {
        let is_paused = |info: &ConsumerInfo| remaining(info) >= LEFT_MIN;
        self.until_applied(is_paused).await?;
        sleep(QUIET).await;
        let info = consumer_info(self.broker, self.service).await?;
        ensure!(is_paused(&info), "it did not stay paused; try again");
        Ok(info)
    }

    /// Waits until the replicas have received whatever the server sent up to the reset, whose reply is `reset`.
    pub(super) async fn linger(&self, reset: &ConsumerInfo) {
        if remaining(reset) < QUIET {
            say(format!("the pause of {} ended too early: its events may be handled out of order", self.service));
        }
        sleep(QUIET).await;
    }

    /// Resumes the consumer, or gives it the operator's deadline back. A failure only delays that, so it is just reported.
    pub(super) async fn end(self) {
        if let Err(error) = self.restore().await {
            say(format!("{error:#}; the rewind's pause ends by itself within {} seconds", PAUSE_FOR.as_secs()));
        }
    }

    async fn restore(&self) -> anyhow::Result<()> {
        // Another deadline is that of an operator who has paused the consumer meanwhile.
        if self.own.is_some() && self.is_own(&consumer_info(self.broker, self.service).await?) {
            self.request(self.earlier.clone(), "resumed").await?;
            self.until_applied(|info| !self.is_own(info)).await?;
        }
        Ok(())
    }

    fn is_own(&self, info: &ConsumerInfo) -> bool {
        Timestamp::deserialize(&info.config["pause_until"]).ok() == self.own
    }

    async fn request(&self, deadline: Value, outcome: &str) -> anyhow::Result<()> {
        let service = self.service;
        let body = json!({ "pause_until": deadline });
        let reply = self.broker.api(&format!("CONSUMER.PAUSE.{STREAM}.{service}"), &body).await;
        reply.map(drop).map_err(|error| error.during(format!("the durable consumer of {service} was not {outcome}")))
    }

    /// A cluster answers a request to pause or resume before the consumer's leader has applied it.
    async fn until_applied(&self, is_applied: impl Fn(&ConsumerInfo) -> bool) -> anyhow::Result<()> {
        let begun = Instant::now();
        while !is_applied(&consumer_info(self.broker, self.service).await?) {
            let service = self.service;
            ensure!(begun.elapsed() < ANSWER_WITHIN, "the server has not changed the pause of {service} in time");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// The deadline to pause until, unless the consumer is paused for that long anyway. The server compares it with its own clock,
/// so it is counted from the time in the server's reply.
fn own_deadline(info: &ConsumerInfo) -> anyhow::Result<Option<Timestamp>> {
    let now = info.ts.context("the server describes the durable consumer without its time")?;
    Ok((remaining(info) < PAUSE_FOR).then(|| Timestamp::from_offset(now.as_offset() + PAUSE_FOR)))
}

fn remaining(info: &ConsumerInfo) -> Duration {
    Duration::from_nanos(info.pause_remaining.try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_follows_the_servers_clock_and_never_shortens_a_pause() {
        let deadline = |seconds_left: u64| {
            let info = json!({ "ts": "2001-02-03T04:05:06.789123Z", "pause_remaining": seconds_left * 1_000_000_000 });
            own_deadline(&serde_json::from_value(info).unwrap()).unwrap().map(|deadline| deadline.to_string())
        };
        let later = Some("2001-02-03T04:05:16.789Z".to_owned());
        assert_eq!([0, 9, 11].map(deadline), [later.clone(), later, None]);
    }
}
