//! One pull on the durable: its requests and what they yield.
//!
//! Requests are made here and not by the client's own message stream, because that can only be dropped: the server would
//! go on sending for a request until it notices, and each such message would come again only after `ack_wait`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::consumer::pull::BatchConfig;
use async_nats::{Client, StatusCode, Subject, Subscriber, jetstream};
use futures_util::StreamExt;
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::pin::Pin;
use crate::nats::{AckConnection, BrokerEvents, Connection, STREAM};

/// How long a request waits at the server. Short, because a process that stops has to wait for its requests to end; so short that
/// their ends are heartbeat enough.
const EXPIRES: Duration = Duration::from_millis(500);

/// Silence after which a request is taken for lost.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// Messages per request, unless the durable allows fewer; the next one is made when half of it has come.
const REQUEST_MESSAGES: usize = 256;

/// How long the end of a pull may take: until the last request has expired, and the server has said so.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// Why a pull has to be built again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// The label under which it is counted.
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

/// What the server is asked for.
#[derive(Serialize)]
struct Request<'a> {
    #[serde(flatten)]
    batch: BatchConfig,
    /// Of a replica that the durable has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
}

/// The pull by which a message came. An acknowledgement names a place in the stream and no fact: once the pull or its connection
/// has ended, the stream may have been restored or made anew, and another message may be at that place.
#[derive(Clone)]
pub(super) struct Source {
    acks: Weak<AckConnection>,
    events: Arc<BrokerEvents>,
    disconnects: u64,
}

impl Source {
    /// Acknowledges the delivery that asked for its answer at `reply`. False when its place may be another's by now.
    pub(super) async fn acknowledge(&self, reply: Subject) -> bool {
        // In a cluster the two connections may be to different nodes, and the pull may not have been looked at since.
        match self.acks.upgrade().filter(|_| self.events.disconnects() == self.disconnects) {
            Some(acks) => acks.acknowledge(reply).await,
            None => false,
        }
    }
}

/// A running pull on a durable.
pub(super) struct Puller {
    pub(super) consumer: PullConsumer,
    /// Of a durable that gives its messages to one replica at a time.
    pub(super) pin: Option<Pin>,
    client: Client,
    jetstream: jetstream::Context,
    api: nats_rules::Api,
    /// Messages per request, and how long it waits, within the limits of the durable. A server may set those by itself.
    batch: usize,
    expires: Duration,
    subscriber: Subscriber,
    inbox: Subject,
    /// Messages that the server may still send for the requests made.
    outstanding: usize,
    heard: Instant,
    /// How often the connection had been lost when the pull began.
    disconnects: u64,
    /// Older than every message of the pull, and closed with it.
    pub(super) acks: Arc<AckConnection>,
}

impl Puller {
    /// Begins a pull on a durable that was looked up over `connection`; `disconnects` is from before that, `pin` from the pull
    /// before.
    pub(super) async fn begin(
        connection: &Connection,
        acks: AckConnection,
        consumer: PullConsumer,
        disconnects: u64,
        pin: Option<Pin>,
    ) -> Result<Self, async_nats::SubscribeError> {
        let config = &consumer.cached_info().config;
        let pin = Pin::wanted(config, pin);
        let batch = usize::try_from(config.max_batch).ok().filter(|most| (1..REQUEST_MESSAGES).contains(most));
        let expires = if config.max_expires.is_zero() { EXPIRES } else { config.max_expires.min(EXPIRES) };
        let (client, jetstream) = (connection.client.clone(), connection.jetstream.clone());
        let inbox = Subject::from(client.new_inbox());
        let subscriber = client.subscribe(inbox.clone()).await?;
        Ok(Self {
            consumer,
            pin,
            client,
            jetstream,
            api: connection.api.clone(),
            batch: batch.unwrap_or(REQUEST_MESSAGES),
            expires,
            subscriber,
            inbox,
            outstanding: 0,
            heard: Instant::now(),
            disconnects,
            acks: Arc::new(acks),
        })
    }

    /// Of the messages that it yields.
    pub(super) fn source(&self, events: &Arc<BrokerEvents>) -> Source {
        Source { acks: Arc::downgrade(&self.acks), events: Arc::clone(events), disconnects: self.disconnects }
    }

    /// Waits for the next message. Nothing is lost when the wait is cancelled.
    pub(super) async fn next(&mut self, events: &BrokerEvents) -> Result<jetstream::Message, Trouble> {
        loop {
            // What was asked for is taken first: left behind, it would come again behind newer messages of its keys.
            match (self.acks.is_ending(), self.outstanding) {
                (false, _) => self.request().await?,
                (true, 0) => {
                    self.acks.flush().await;
                    return Err(trouble("disconnected", "the connection for acknowledgements has ended"));
                }
                (true, _) => {}
            }
            let silent_at = self.heard + SILENCE_MAX;
            let received = tokio::select! {
                // What has arrived is read before anything else is believed.
                biased;
                received = self.subscriber.next() => received,
                () = events.disconnected_since(self.disconnects) => {
                    return Err(trouble("disconnected", "the connection was lost, and the requests with it"));
                }
                () = tokio::time::sleep_until(silent_at) => {
                    return Err(trouble("missing_heartbeat", "the server said nothing about the requests"));
                }
            };
            let Some(message) = received else {
                return Err(trouble("ended", "the subscription ended, which means that the client is gone"));
            };
            self.heard = Instant::now();
            if let Some(message) = self.take(message)? {
                return Ok(message);
            }
        }
    }

    /// Makes a request when there is room for one.
    async fn request(&mut self) -> Result<(), Trouble> {
        if self.outstanding > self.batch / 2 {
            return Ok(());
        }
        let pin = self.pin.as_ref();
        let batch = BatchConfig {
            batch: self.batch,
            expires: Some(self.expires),
            group: pin.map(|pin| pin.group().to_owned()),
            ..BatchConfig::default()
        };
        let request = serde_json::to_vec(&Request { batch, id: pin.and_then(Pin::id) });
        let request = request.map_err(|error| trouble("error", &error.to_string()))?;
        // The client's own request has no room for the id.
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{}", self.consumer.cached_info().name);
        let sent = self.client.publish_with_reply(self.api.route(subject), self.inbox.clone(), request.into()).await;
        sent.map_err(|error| trouble("error", &error.to_string()))?;
        self.outstanding += self.batch;
        self.heard = Instant::now();
        Ok(())
    }

    /// Tells messages from what the server says about the requests.
    fn take(&mut self, message: async_nats::Message) -> Result<Option<jetstream::Message>, Trouble> {
        let said = message.description.clone().unwrap_or_default();
        match message.status {
            None | Some(StatusCode::OK) => {
                self.outstanding = self.outstanding.saturating_sub(1);
                if let Some(pin) = &mut self.pin {
                    pin.received(message.headers.as_ref());
                }
                return Ok(Some(jetstream::Message { message, context: self.jetstream.clone() }));
            }
            // The request has expired, or is of a replica that is not the chosen one any more, with so many messages left of it.
            Some(status @ (StatusCode::TIMEOUT | StatusCode::NOT_FOUND | StatusCode::PIN_ID_MISMATCH)) => {
                if let (StatusCode::PIN_ID_MISMATCH, Some(pin)) = (status, &mut self.pin) {
                    pin.lost();
                }
                let left = message.headers.as_ref().and_then(|headers| headers.get("Nats-Pending-Messages"));
                let left = left.and_then(|left| left.as_str().parse().ok()).unwrap_or(self.batch);
                self.outstanding = self.outstanding.saturating_sub(left);
            }
            Some(StatusCode::REQUEST_TERMINATED) if said == "Consumer Deleted" => {
                return Err(trouble("consumer_deleted", &said));
            }
            Some(StatusCode::REQUEST_TERMINATED) if said.starts_with("Exceeded") => {
                return Err(trouble("request_limit", &said));
            }
            Some(StatusCode::NO_RESPONDERS) => return Err(trouble("no_responders", "nobody serves the stream")),
            // A new leader, a server that shuts down: whatever the requests were, they are gone.
            Some(status) => return Err(trouble("error", &format!("{status} {said}"))),
        }
        Ok(None)
    }

    /// Ends the pull in order: makes no more requests and returns what still comes for those that were made.
    pub(super) async fn finish(&mut self) -> Vec<jetstream::Message> {
        let mut rest = Vec::new();
        let deadline = Instant::now() + FINISH_MAX;
        while self.outstanding > 0 {
            let Ok(Some(message)) = timeout_at(deadline, self.subscriber.next()).await else { break };
            match self.take(message) {
                Ok(message) => rest.extend(message),
                Err(_) => break,
            }
        }
        rest
    }

    /// Has the server choose the next replica at once instead of after `priority_timeout`.
    pub(super) async fn release(&self) {
        let Some(pin) = self.pin.as_ref().filter(|pin| pin.id().is_some()) else { return };
        let subject = format!("$JS.API.CONSUMER.UNPIN.{STREAM}.{}", self.consumer.cached_info().name);
        let group = json!({ "group": pin.group() }).to_string();
        if let Err(error) = self.client.publish(self.api.route(subject), group.into()).await {
            tracing::debug!(%error, "the next replica has to wait for the end of the pin");
        }
    }
}

fn trouble(reason: &'static str, detail: &str) -> Trouble {
    Trouble { reason, detail: detail.to_owned() }
}
