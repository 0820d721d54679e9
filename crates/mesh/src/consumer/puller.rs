//! Sends pull requests to the durable consumer and receives their messages.
//!
//! The client's own message stream is not used, because it can only be dropped, not drained. The server would keep sending for
//! an open request until it notices, and those messages would be redelivered only after `ack_wait`.
//!
//! With order across replicas the pull is *shared*: it also receives what the other replicas request. A message does not say
//! which request it answers, so a shared pull has one request open at a time, until the server reports its end.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::jetstream::consumer::pull::BatchConfig;
use async_nats::{Client, StatusCode, Subject, Subscriber, jetstream};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::peers::Peers;
use super::pin::Pin;
use crate::base::patience;
use crate::nats::{AckConnection, BrokerEvents, Connection, STREAM};

/// How long a pull request waits at the server. It is short because shutdown waits for open requests to expire; the expiries
/// also serve as heartbeats.
const EXPIRES: Duration = Duration::from_millis(500);

/// The silence after which a request is considered lost.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// Messages per request, unless the consumer allows fewer. The next request is sent when half of them have arrived.
const REQUEST_MESSAGES: usize = 256;

/// Messages and bytes per request of a shared pull, unless the consumer allows fewer. The acknowledgement window is the real
/// limit. The server reports the end of a fulfilled request only if that names a number of bytes.
const SHARED_REQUEST: (usize, usize) = (100_000, 1 << 30);

/// How long draining a pull may take: enough for the last request to expire and for the server to report that.
const FINISH_MAX: Duration = Duration::from_secs(2);

/// The reason why a pull must be rebuilt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// The metric label.
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

/// A message of the stream, or a replica's announcement.
pub(super) enum Pulled {
    Message(Box<jetstream::Message>),
    Announcement(Bytes),
}

/// The body of a pull request.
#[derive(Serialize)]
struct Request<'a> {
    #[serde(flatten)]
    batch: BatchConfig,
    /// The pin id, if this replica is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
}

/// The pull that delivered a message. An acknowledgement names a stream sequence, not an event. Once the pull or its connection
/// has ended, the stream may have been restored or recreated, and that sequence may hold another message.
#[derive(Clone)]
pub(super) struct Source {
    acks: Weak<AckConnection>,
    events: Arc<BrokerEvents>,
    disconnects: u64,
}

impl Source {
    /// Acknowledges the delivery with the reply subject `reply`. Returns false if its sequence may now hold another message.
    pub(super) async fn acknowledge(&self, reply: Subject) -> bool {
        // In a cluster the two connections may go to different nodes, and the pull may not have noticed its disconnection yet.
        match self.acks.upgrade().filter(|_| self.events.disconnects() == self.disconnects) {
            Some(acks) => acks.acknowledge(reply).await,
            None => false,
        }
    }
}

/// A running pull on a durable consumer.
pub(super) struct Puller {
    pub(super) consumer: PullConsumer,
    /// Present if the consumer delivers to one replica at a time.
    pub(super) pin: Option<Pin>,
    /// Present if the pull is shared.
    pub(super) peers: Option<Peers>,
    client: Client,
    jetstream: jetstream::Context,
    api: protocol::nats::Api,
    /// The size and expiry of a request, within the consumer's limits, which a server may impose by default.
    batch: usize,
    max_bytes: usize,
    expires: Duration,
    subscriber: Subscriber,
    inbox: Subject,
    /// Messages that the server may still send for the requests made.
    outstanding: usize,
    last_activity: Instant,
    /// The connection's disconnect count when the pull began.
    disconnects: u64,
    /// The connection for acknowledgements. It is opened before the pull's first message and closed with the pull.
    pub(super) acks: Arc<AckConnection>,
}

impl Puller {
    /// Begins a pull on a consumer that was looked up over `connection`. `disconnects` is the count from before that lookup,
    /// and `pin` is the pin of the previous pull.
    pub(super) async fn begin(
        connection: &Connection,
        acks: AckConnection,
        mut consumer: PullConsumer,
        disconnects: u64,
        pin: Option<Pin>,
        peers: Option<Peers>,
    ) -> anyhow::Result<Self> {
        let config = &consumer.cached_info().config;
        let pin = Pin::wanted(config, pin);
        let (batch, max_bytes) = if peers.is_some() { SHARED_REQUEST } else { (REQUEST_MESSAGES, 0) };
        let batch = within(config.max_batch, batch);
        let max_bytes = within(config.max_bytes, max_bytes);
        let expires = if config.max_expires.is_zero() { EXPIRES } else { config.max_expires.min(EXPIRES) };
        let client = connection.client.clone();
        let jetstream = connection.jetstream.clone();
        let own = client.new_inbox();
        let (inbox, subscribed) = match own.rsplit_once('.').filter(|_| peers.is_some()) {
            Some((prefix, unique)) => (format!("{prefix}.deliveries.{unique}"), format!("{prefix}.deliveries.*")),
            None => (own.clone(), own),
        };
        let subscriber = client.subscribe(subscribed).await?;
        if peers.is_some() {
            // Every delivery after this position reaches the subscription.
            consumer.info().await?;
        }
        Ok(Self {
            consumer,
            pin,
            peers,
            client,
            jetstream,
            api: connection.api.clone(),
            batch,
            max_bytes,
            expires,
            subscriber,
            inbox: inbox.into(),
            outstanding: 0,
            last_activity: Instant::now(),
            disconnects,
            acks: Arc::new(acks),
        })
    }

    /// The source of this pull's messages.
    pub(super) fn source(&self, events: &Arc<BrokerEvents>) -> Source {
        Source { acks: Arc::downgrade(&self.acks), events: Arc::clone(events), disconnects: self.disconnects }
    }

    /// Waits for the next message, and requests more if `wants_more`. Nothing is lost when the wait is cancelled.
    pub(super) async fn next(&mut self, events: &BrokerEvents, wants_more: bool) -> Result<Pulled, Trouble> {
        loop {
            // Drain the requested messages first. Otherwise they would be redelivered after newer messages of their keys.
            match (self.acks.is_ending(), self.outstanding) {
                (false, _) if wants_more => self.request().await?,
                (true, 0) => {
                    self.acks.flush().await;
                    return Err(trouble("disconnected", "the connection for acknowledgements has ended"));
                }
                _ => {}
            }
            let silent_at = self.last_activity + patience::limit(SILENCE_MAX);
            let received = tokio::select! {
                // Read buffered messages before acting on a disconnection or a timeout.
                biased;
                Some(Some(announcement)) = OptionFuture::from(self.peers.as_mut().map(Peers::next)) => {
                    return Ok(Pulled::Announcement(announcement));
                }
                received = self.subscriber.next() => received,
                () = events.disconnected_since(self.disconnects) => {
                    return Err(trouble("disconnected", "the connection was lost, and the requests with it"));
                }
                () = tokio::time::sleep_until(silent_at), if self.outstanding > 0 => {
                    return Err(trouble("missing_heartbeat", "the server did not respond to the pull requests"));
                }
            };
            let Some(message) = received else {
                return Err(trouble("ended", "the subscription ended, which means that the client is gone"));
            };
            // The other replicas' messages do not show that this one's request is alive.
            if self.peers.is_none() {
                self.last_activity = Instant::now();
            }
            if let Some(message) = self.take(message)? {
                return Ok(Pulled::Message(Box::new(message)));
            }
        }
    }

    /// Sends another pull request once at most half a batch is outstanding.
    async fn request(&mut self) -> Result<(), Trouble> {
        if self.outstanding > self.batch / 2 {
            return Ok(());
        }
        let pin = self.pin.as_ref();
        let batch = BatchConfig {
            batch: self.batch,
            max_bytes: self.max_bytes,
            expires: Some(self.expires),
            group: pin.map(|pin| pin.group().to_owned()),
            ..BatchConfig::default()
        };
        let request = serde_json::to_vec(&Request { batch, id: pin.and_then(Pin::id) });
        let request = request.map_err(|error| trouble("error", &error.to_string()))?;
        // The client's own request type has no field for the pin id.
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{}", self.consumer.cached_info().name);
        let sent = self.client.publish_with_reply(self.api.route(subject), self.inbox.clone(), request.into()).await;
        sent.map_err(|error| trouble("error", &error.to_string()))?;
        self.outstanding += self.batch;
        self.last_activity = Instant::now();
        Ok(())
    }

    /// Separates stream messages from the server's status messages about requests.
    fn take(&mut self, message: async_nats::Message) -> Result<Option<jetstream::Message>, Trouble> {
        let said = message.description.clone().unwrap_or_default();
        let is_shared = self.peers.is_some();
        match message.status {
            None | Some(StatusCode::OK) => {
                if !is_shared {
                    self.outstanding = self.outstanding.saturating_sub(1);
                }
                if let Some(pin) = &mut self.pin {
                    pin.received(message.headers.as_ref());
                }
                return Ok(Some(jetstream::Message { message, context: self.jetstream.clone() }));
            }
            Some(_) if is_shared && message.subject != self.inbox => {}
            Some(StatusCode::TIMEOUT | StatusCode::NOT_FOUND) if is_shared => self.outstanding = 0,
            Some(StatusCode::REQUEST_TERMINATED) if said == "Batch Completed" || said.ends_with("Exceeds MaxBytes") => {
                self.outstanding = 0;
            }
            // The request has expired, or this replica has lost the pin. A header gives the number of undelivered messages.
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
            Some(StatusCode::NO_RESPONDERS) => return Err(trouble("no_responders", "no server is serving the stream")),
            // Any other status, such as a leader change or a server shutdown, means that the requests are gone.
            Some(status) => return Err(trouble("error", &format!("{status} {said}"))),
        }
        Ok(None)
    }

    /// Drains the pull: sends no more requests, and returns the messages that still arrive for the open ones.
    pub(super) async fn finish(&mut self) -> Vec<jetstream::Message> {
        let mut rest = Vec::new();
        let deadline = Instant::now() + patience::limit(FINISH_MAX);
        while self.outstanding > 0 {
            let Ok(Some(message)) = timeout_at(deadline, self.subscriber.next()).await else { break };
            match self.take(message) {
                Ok(message) => rest.extend(message),
                Err(_) => break,
            }
        }
        rest
    }

    /// Releases the pin, so that the server pins the next replica immediately instead of after `priority_timeout`.
    pub(super) async fn release(&self) {
        let Some(pin) = self.pin.as_ref().filter(|pin| pin.id().is_some()) else { return };
        let subject = format!("$JS.API.CONSUMER.UNPIN.{STREAM}.{}", self.consumer.cached_info().name);
        let group = json!({ "group": pin.group() }).to_string();
        if let Err(error) = self.client.publish(self.api.route(subject), group.into()).await {
            tracing::debug!(%error, "the pin was not released; the next replica waits for it to expire");
        }
    }
}

/// Lowers `wanted` to a consumer's limit, where 0 is no limit.
fn within(limit: i64, wanted: usize) -> usize {
    usize::try_from(limit).ok().filter(|limit| (1..wanted).contains(limit)).unwrap_or(wanted)
}

fn trouble(reason: &'static str, detail: &str) -> Trouble {
    Trouble { reason, detail: detail.to_owned() }
}
