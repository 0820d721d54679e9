//! `streams rewind`: redelivers stored events to a service, for a subscriber that has not had them.
//!
//! All subscribers of a service share one durable consumer, so a new one starts at the service's current position.
//! After a rewind, the inbox makes the other subscribers skip what they have already handled.

mod pause;

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use async_nats::jetstream::consumer::DeliverPolicy;
use clap::Args;
use cli_base::clock;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::STREAM;
use client::broker::Broker;
use client::consumers::durable as consumer_info;
use client::jetstream::ConsumerInfo;
use client::reader::Scan;
use flows::Since;
use serde::Serialize;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use pause::Pause;

/// The arguments of `streams rewind`.
#[derive(Debug, Clone, Args)]
pub struct Rewind {
    /// The service
    pub service: String,
    /// Where to resume: `start` of the stream, a time ago (15m, 2h, 7d), or an instant like 2026-01-31T09:30:00Z
    #[arg(long, value_name = "TIME")]
    pub to: Place,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
}

/// A position in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The oldest stored event.
    Start,
    /// The first event stored since this time.
    Since(Since),
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "start" { Ok(Self::Start) } else { text.parse().map(Self::Since) }
    }
}

/// The result of a rewind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rewound {
    /// The service.
    pub service: String,
    /// The stream sequence at which the service resumes.
    pub sequence: u64,
    /// The number of events now pending for it.
    pub pending: u64,
}

impl Rewind {
    pub(crate) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Some((sequence, most)) = self.place(broker).await? else {
            say(format!("{} has not reached that position, so it will consume those events anyway", self.service));
            return Ok(Outcome::Yes);
        };
        let what = format!("have {} consume up to {most} events again", self.service);
        if !confirm(&broker.mesh, &what, most, self.yes)? {
            say("nothing was done");
            return Ok(Outcome::No);
        }
        format.print(&rewind(broker, &self.service, sequence).await?)?;
        Ok(Outcome::Yes)
    }

    /// Returns the stream sequence to resume at, and the maximum number of events to redeliver. `None` if the service has not
    /// reached it, since a rewind never skips events.
    async fn place(&self, broker: &Broker) -> anyhow::Result<Option<(u64, u64)>> {
        let info = consumer_info(broker, &self.service).await?;
        let Some(beginning) = beginning(broker, &info.config).await? else { return Ok(None) };
        let asked = match self.to {
            Place::Start => Some(beginning),
            Place::Since(since) => first_since(broker, since.before(clock::now()).as_offset()).await?,
        };
        Ok(asked.and_then(|asked| resume_position(asked, beginning, &info)))
    }
}

/// Computes where a durable consumer resumes in order to redeliver from `asked` on, and by how many sequences it moves back.
/// `None` if it has not reached `asked`.
fn resume_position(asked: u64, beginning: u64, info: &ConsumerInfo) -> Option<(u64, u64)> {
    let reached = info.delivered.stream_seq;
    if asked.max(beginning) > reached {
        return None;
    }
    let sequence = asked.min(first_unacknowledged(info)).max(beginning);
    Some((sequence, reached - sequence + 1))
}

/// The latest stream sequence at which a durable consumer may resume.
///
/// A reset makes the server forget unacknowledged deliveries, including pending redeliveries. So the consumer never resumes
/// after the first of them, which the service's other subscribers must still handle.
fn first_unacknowledged(info: &ConsumerInfo) -> u64 {
    info.settled_sequence() + 1
}

/// The earliest stream sequence to which a durable consumer can be rewound: the start that its deliver policy sets.
/// `None` when the stream has not reached it.
///
/// # Errors
/// When the policy delivers only new events, which allows no rewind.
pub async fn beginning(broker: &Broker, config: &Value) -> anyhow::Result<Option<u64>> {
    match config["deliver_policy"].as_str() {
        Some("all") => Ok(Some(1)),
        Some("by_start_sequence") => Ok(config["opt_start_seq"].as_u64()),
        Some("by_start_time") => {
            let start = config["opt_start_time"].as_str().unwrap_or_default();
            // The server compares nanoseconds, so a `Timestamp` could include earlier events of the same millisecond.
            let start = OffsetDateTime::parse(start, &Rfc3339)
                .map_err(|error| Failure::usage(format!("the consumer's `opt_start_time` is {start:?}: {error}")))?;
            first_since(broker, start).await
        }
        policy => {
            let name = config["name"].as_str().unwrap_or("it");
            let policy = policy.unwrap_or("none");
            Err(Failure::usage(format!(
                "the server cannot rewind a durable consumer that starts at new messages (deliver_policy `{policy}`): remove it with `nats \
                 consumer rm {STREAM} {name}`, declare `by_start_time` with an `opt_start_time`, and run `meshctl streams apply`"
            )))
        }
    }
}

/// The stream sequence of the first event of any type stored since then.
async fn first_since(broker: &Broker, start_time: OffsetDateTime) -> anyhow::Result<Option<u64>> {
    let mut scan = Scan::open(broker, "evt.>", DeliverPolicy::ByStartTime { start_time }).await?;
    let Some(first) = scan.next().await? else { return Ok(None) };
    let place = first.info().map_err(|error| anyhow::anyhow!("a delivery without its stream sequence: {error}"))?;
    Ok(Some(place.stream_sequence))
}

/// Makes a service's durable consumer resume at `sequence`, or at its first unacknowledged message if that is earlier. The
/// service may be running: the consumer is paused for about two seconds.
///
/// # Errors
/// When the server refuses, or the consumer does not stay paused until the reset.
pub async fn rewind(broker: &Broker, service: &str, sequence: u64) -> anyhow::Result<Rewound> {
    let beginning = beginning(broker, &consumer_info(broker, service).await?.config).await?;
    // Finding the beginning may take a while, and the pause is counted from the time in this reply.
    let pause = Pause::begin(broker, service, &consumer_info(broker, service).await?).await?;
    let rewound = async {
        let not_rewound = || format!("the durable consumer of {service} was not rewound");
        let info = pause.drain().await.with_context(not_rewound)?;
        // A replicated consumer reports a floor of 0 until its first acknowledgement, wherever it began.
        let latest = first_unacknowledged(&info).max(beginning.unwrap_or(sequence));
        let sequence = sequence.min(latest);
        let reset = broker.api_as(&format!("CONSUMER.RESET.{STREAM}.{service}"), &json!({ "seq": sequence })).await;
        let info: ConsumerInfo = reset.map_err(|error| error.during(not_rewound()))?;
        pause.linger(&info).await;
        Ok(Rewound { service: service.to_owned(), sequence, pending: info.num_pending })
    };
    let rewound = rewound.await;
    pause.end().await;
    rewound
}

impl fmt::Display for Rewound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, sequence, pending } = self;
        write!(f, "{service} resumes at stream sequence {sequence}, with {pending} events pending")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resumes_at(asked: u64, beginning: u64, [reached, settled, open]: [u64; 3]) -> Option<(u64, u64)> {
        let info = json!({
            "delivered": { "consumer_seq": 70, "stream_seq": reached },
            "ack_floor": { "consumer_seq": 40, "stream_seq": settled },
            "num_ack_pending": open, "num_redelivered": open,
        });
        resume_position(asked, beginning, &serde_json::from_value(info).unwrap())
    }

    #[test]
    fn a_rewind_never_resumes_after_an_unacknowledged_event() {
        assert_eq!(resumes_at(80, 1, [100, 100, 0]), Some((80, 21)));
        assert_eq!(resumes_at(80, 1, [100, 90, 3]), Some((80, 21)), "all unacknowledged events are redelivered");
        assert_eq!(resumes_at(80, 1, [100, 59, 3]), Some((60, 41)), "60 is not acknowledged");
        assert_eq!(resumes_at(80, 1, [100, 0, 100]), Some((1, 100)), "nothing is acknowledged");
        assert_eq!(
            resumes_at(80, 1, [100, 59, 0]),
            Some((80, 21)),
            "the events after the floor did not match the filter"
        );
    }

    #[test]
    fn a_rewind_never_moves_forward_or_before_the_consumers_start() {
        assert_eq!(resumes_at(101, 1, [100, 59, 3]), None);
        assert_eq!(resumes_at(5, 101, [100, 59, 3]), None);
        assert_eq!(resumes_at(5, 30, [100, 100, 0]), Some((30, 71)));
        assert_eq!(resumes_at(80, 30, [100, 10, 3]), Some((30, 71)), "earlier events have expired");
    }
}
