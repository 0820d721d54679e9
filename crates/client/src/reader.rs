//! Reads the stream through an ephemeral consumer, and resumes after the last message when that consumer is lost.
//!
//! The NATS client's ordered consumer does not do that: it ends with an error when a reconnect finds its consumer gone, and
//! starts at the stream's first message when it had delivered nothing.

use std::time::Duration;

use anyhow::{Context, anyhow};
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::{AckPolicy, Consumer, DeliverPolicy, Info, IntoConsumerConfig, pull};
use cli_base::outcome::Failure;
use cli_base::output::say;
use envelope::Timestamp;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::STREAM;
use crate::broker::{Broker, RequestError};
use crate::jetstream::StreamState;

/// After this long without a message, the consumer is asked whether it still exists and has none to deliver.
const CHECK_AFTER: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long a scan waits for NATS: enough for a server to be replaced and a leader to be elected.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The server deletes an abandoned consumer, so a reader needs no permission to delete any.
const INACTIVE_THRESHOLD: Duration = Duration::from_secs(30);

/// Reads the stored messages of some subjects, to the end of the stream.
pub struct Scan {
    reader: Reader,
    total: u64,
    read: u64,
    is_at_end: bool,
}

/// Reads messages as they are stored, through outages of any length.
pub struct Following(Reader);

/// A message's stream sequence, and its timestamp, which distinguishes messages with the same sequence after a restore.
#[derive(Debug, Clone, Copy)]
struct StreamPosition {
    sequence: u64,
    stored_at: Timestamp,
}

struct Reader {
    broker: Broker,
    stream: String,
    filter: String,
    /// Where to start while there is no `last`.
    start: DeliverPolicy,
    last: Option<StreamPosition>,
    pull: Option<Pull>,
}

/// The deliveries of one consumer.
struct Pull {
    consumer: String,
    messages: pull::Stream,
    delivered: u64,
}

impl Scan {
    /// Opens a scan, and waits for a cluster that is electing a leader.
    ///
    /// # Errors
    /// When there is no stream or it cannot be read.
    pub async fn open(broker: &Broker, filter: &str, start: DeliverPolicy) -> anyhow::Result<Self> {
        Self::start(Reader::new(broker, filter, start, None)).await
    }

    /// Like [`Scan::open`], for all messages of any stream.
    pub async fn whole(broker: &Broker, stream: &str) -> anyhow::Result<Self> {
        Self::start(Reader { stream: stream.to_owned(), ..Reader::new(broker, "", DeliverPolicy::All, None) }).await
    }

    async fn start(mut reader: Reader) -> anyhow::Result<Self> {
        let began = Instant::now();
        loop {
            match reader.connect().await {
                Ok(total) => return Ok(Self { reader, total, read: 0, is_at_end: total == 0 }),
                Err(error) => wait_if_transient(error, began).await?,
            }
        }
    }

    /// The number of messages that were pending when the scan was opened.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The next message; `None` at the end of the stream.
    ///
    /// # Errors
    /// When NATS stays unavailable, or refuses the reader.
    pub async fn next(&mut self) -> anyhow::Result<Option<Message>> {
        let began = Instant::now();
        while !self.is_at_end {
            match self.reader.next().await {
                Ok(Some(message)) => {
                    self.read += 1;
                    // A replica that is still catching up reports the end too early.
                    self.is_at_end = self.read >= self.total && message.info().is_ok_and(|info| info.pending == 0);
                    return Ok(Some(message));
                }
                Ok(None) => self.is_at_end = true,
                Err(error) if error.is_refused() || began.elapsed() > OUTAGE_MAX => return Err(interrupted(&error)),
                Err(_) => sleep(RETRY_AFTER).await,
            }
        }
        Ok(None)
    }
}

impl Following {
    /// Starts with the stored messages.
    ///
    /// # Errors
    /// When there is no stream or it cannot be read.
    pub async fn from_the_first(broker: &Broker, filter: &str) -> anyhow::Result<Self> {
        Self::after(broker, filter, None).await
    }

    /// Starts with the next message that is stored.
    ///
    /// # Errors
    /// When there is no stream or it cannot be read.
    pub async fn from_now_on(broker: &Broker, filter: &str) -> anyhow::Result<Self> {
        let state = broker.stream_info(STREAM).await.map_err(unreadable)?.state;
        let stored_at = state.last_ts.with_context(|| format!("cannot read the stream {STREAM}"))?;
        Self::after(broker, filter, Some(StreamPosition { sequence: state.last_seq, stored_at })).await
    }

    async fn after(broker: &Broker, filter: &str, last: Option<StreamPosition>) -> anyhow::Result<Self> {
        let mut reader = Reader::new(broker, filter, DeliverPolicy::All, last);
        reader.connect().await.map_err(unreadable)?;
        Ok(Self(reader))
    }

    /// Waits for the next message. Cancelling the wait loses none.
    ///
    /// # Errors
    /// When NATS refuses the reader.
    pub async fn next(&mut self) -> anyhow::Result<Message> {
        let mut failures = 0_u32;
        loop {
            match self.0.next().await {
                Ok(Some(message)) => return Ok(message),
                Ok(None) => failures = 0,
                Err(error) if error.is_refused() => return Err(interrupted(&error)),
                Err(error) => {
                    failures = failures.saturating_add(1);
                    // The first failure is the lost consumer, which is usually replaced at once.
                    if failures == 2 {
                        say(format_args!("waiting for the stream {STREAM}: {error}"));
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }
}

impl Reader {
    fn new(broker: &Broker, filter: &str, start: DeliverPolicy, last: Option<StreamPosition>) -> Self {
        Self { broker: broker.clone(), stream: STREAM.to_owned(), filter: filter.to_owned(), start, last, pull: None }
    }

    /// The next message; `None` when the server confirms that there is none for now. After an error, the next call resumes.
    async fn next(&mut self) -> Result<Option<Message>, RequestError> {
        loop {
            let Some(pull) = &mut self.pull else {
                self.connect().await?;
                continue;
            };
            let next = pull.next(&self.broker, &self.stream).await;
            let Some((message, position)) = next.inspect_err(|_| self.pull = None)? else { return Ok(None) };
            // A consumer can start before the sequence that it was given, and a start time is not exact.
            if self.last.is_none_or(|last| position.sequence > last.sequence || position.stored_at > last.stored_at) {
                self.last = Some(position);
                return Ok(Some(message));
            }
        }
    }

    /// Creates a consumer that starts after the last message, and returns how many messages it has to deliver.
    async fn connect(&mut self) -> Result<u64, RequestError> {
        let config = pull::Config {
            filter_subject: self.filter.clone(),
            deliver_policy: match self.last {
                Some(last) => last.resume(&self.broker, &self.stream).await?,
                None => self.start,
            },
            ack_policy: AckPolicy::None,
            inactive_threshold: INACTIVE_THRESHOLD,
            memory_storage: true,
            num_replicas: 1,
            ..pull::Config::default()
        };
        let subject = format!("CONSUMER.CREATE.{}", self.stream);
        let request = json!({ "stream_name": self.stream, "config": config.clone().into_consumer_config() });
        let info: Info = self.broker.api_as(&subject, &request).await?;
        let name = info.name.clone();
        let pending = info.num_pending;
        let consumer = Consumer::new(config, info, self.broker.jetstream.clone());
        let messages = consumer
            .stream()
            .messages()
            .await
            .map_err(|error| lost(&self.stream, &name, &anyhow::Error::new(error)))?;
        self.pull = Some(Pull { consumer: name, messages, delivered: 0 });
        Ok(pending)
    }
}

impl Pull {
    async fn next(&mut self, broker: &Broker, stream: &str) -> Result<Option<(Message, StreamPosition)>, RequestError> {
        let Self { consumer, messages, delivered } = self;
        let check = async {
            sleep(CHECK_AFTER).await;
            broker.consumer_info(stream, consumer).await
        };
        let message = tokio::select! {
            biased;
            message = messages.next() => message.context("its pull ended").and_then(|message| Ok(message?)),
            info = check => {
                let info = info?;
                if info.delivered.consumer_seq == *delivered && info.num_pending == 0 {
                    return Ok(None);
                }
                Err(anyhow!("its deliveries do not arrive"))
            }
        };
        let located = message.and_then(|message| {
            let info = message.info().map_err(|error| anyhow!("a delivery has no sequence: {error}"))?;
            anyhow::ensure!(info.consumer_sequence == *delivered + 1, "a delivery was lost");
            *delivered += 1;
            let position = StreamPosition { sequence: info.stream_sequence, stored_at: info.published.into() };
            Ok((message, position))
        });
        located.map(Some).map_err(|error| lost(stream, consumer, &error))
    }
}

impl StreamPosition {
    /// Resumes by sequence, unless a restored or recreated stream uses that sequence again. Time is the second choice
    /// because the clocks of a cluster's leaders differ.
    async fn resume(self, broker: &Broker, stream: &str) -> Result<DeliverPolicy, RequestError> {
        let Self { sequence, stored_at } = self;
        let is_same_stream = sequence == 0 || {
            // The end is read first. Between the two requests, a restored stream may grow past the sequence.
            let last = broker.stream_info(stream).await?.state.last_seq;
            match broker.api(&format!("STREAM.MSG.GET.{stream}"), &json!({ "seq": sequence })).await {
                Ok(found) => Timestamp::deserialize(&found["message"]["time"]).is_ok_and(|time| time == stored_at),
                // The message has expired, unless the stream ended before its sequence.
                Err(error) if error.is_no_message() => last >= sequence,
                Err(error) => return Err(error),
            }
        };
        Ok(if is_same_stream {
            DeliverPolicy::ByStartSequence { start_sequence: sequence + 1 }
        } else {
            DeliverPolicy::ByStartTime { start_time: stored_at.as_offset() }
        })
    }
}

/// Whether the stream holds anything that was stored before `time`. It waits for NATS as a scan does.
///
/// # Errors
/// When there is no stream or it cannot be read.
pub async fn holds_older(broker: &Broker, time: Timestamp) -> anyhow::Result<bool> {
    let state = stream_state(broker).await?;
    Ok(state.messages != 0 && state.first_ts.is_some_and(|first| first < time))
}

/// Reads the stream's state. It waits for NATS as a scan does.
///
/// # Errors
/// When there is no stream or it cannot be read.
pub async fn stream_state(broker: &Broker) -> anyhow::Result<StreamState> {
    let began = Instant::now();
    loop {
        match broker.stream_info(STREAM).await {
            Ok(info) => return Ok(info.state),
            Err(error) => wait_if_transient(error, began).await?,
        }
    }
}

async fn wait_if_transient(error: RequestError, began: Instant) -> anyhow::Result<()> {
    const NOT_LEADER: u64 = 10_009;
    const STREAM_OFFLINE: u64 = 10_118;
    let is_transient = error.is_unavailable()
        || matches!(
            error,
            RequestError::NoAnswer { .. }
                | RequestError::NobodyListens(_)
                | RequestError::Api { code: NOT_LEADER | STREAM_OFFLINE, .. }
        );
    if !is_transient {
        return Err(unreadable(error));
    }
    if began.elapsed() > OUTAGE_MAX {
        return Err(interrupted(&error));
    }
    sleep(RETRY_AFTER).await;
    Ok(())
}

fn lost(stream: &str, consumer: &str, why: &anyhow::Error) -> RequestError {
    RequestError::NoAnswer { subject: format!("CONSUMER.MSG.NEXT.{stream}.{consumer}"), why: format!("{why:#}") }
}

fn unreadable(error: RequestError) -> anyhow::Error {
    let remedy = if error.is_not_found() { "; `meshctl streams apply` creates it" } else { "" };
    error.during(format!("cannot read the stream {STREAM}{remedy}"))
}

fn interrupted(error: &RequestError) -> anyhow::Error {
    Failure::unreachable(format!("the stream cannot be read any more: {error}"))
}
