//! Stops deliveries when events may have left the stream unread, until an operator accepts that gap.
//!
//! The server skips expired events without a sign. The position of a consumer does not show them either: it stays behind while no
//! event matches the filters, and it passes those that expire in flight. So the service keeps a [`ReadPosition`] of its own, which
//! moves on only while the stream still has all that follows it. A message starts only if such a look at the stream is recent.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use protocol::gap::Gap;
use protocol::nats::retention;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::base::context::ServiceContext;
use crate::base::lifecycle::Readiness;
use crate::base::patience;
use crate::delivery::{Inbox, ReadPosition};
use crate::nats::Broker;
use crate::nats::stream::{ConsumerPosition, Consumption, Stream, StreamError, StreamState};

/// The name under which failures are reported.
const TASK: &str = "read_position";

/// The pause between looks at the stream, and that after a failed one.
const LOOK_EVERY: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// How long a look may wait for NATS before it is repeated, and how long a process that stops may take for its last position.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// How long after a look that found no gap messages may arrive.
const CLEAR_FOR: Duration = Duration::from_secs(10);

/// For this long after the consumer had no backlog, the events that leave the stream have not waited for the service. They were
/// removed at once, so it has handled them, or else their publishers send them again.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(6);

/// How often the position is stored while events arrive, and while none does.
const STORE_EVERY: Duration = Duration::from_secs(5);
const IDLE_STORE_EVERY: Duration = Duration::from_secs(3_600);

/// The consumer's view of the looks.
pub(super) struct Gaps {
    /// `None` before the first look, and while there is a gap.
    clear_until: watch::Receiver<Option<Instant>>,
    last_arrival: Instant,
    stop: CancellationToken,
    watcher: AbortOnDropHandle<()>,
}

impl Gaps {
    pub(super) fn watch(
        inbox: impl Inbox,
        context: Arc<ServiceContext>,
        broker: Arc<Broker>,
        readiness: Readiness,
    ) -> Self {
        let (publish, clear_until) = watch::channel(None);
        let watcher = Watcher {
            stream: Stream::new(broker, context.name, Consumption::Subscribers),
            inbox,
            context,
            readiness,
            clear_until: publish,
            position: None,
            earlier: None,
            caught_up_at: None,
            to_store: watch::Sender::new(None),
            stored_at: Instant::now(),
        };
        let stop = CancellationToken::new();
        let watcher = AbortOnDropHandle::new(tokio::spawn(watcher.run(stop.clone())));
        Self { clear_until, last_arrival: Instant::now(), stop, watcher }
    }

    pub(super) fn note_arrival(&mut self, now: Instant) {
        self.last_arrival = now;
    }

    pub(super) fn may_pull(&self) -> bool {
        *self.clear_until.borrow() >= Some(Instant::now())
    }

    /// Whether every message that has arrived may start.
    pub(super) fn may_start(&self) -> bool {
        *self.clear_until.borrow() >= Some(self.last_arrival)
    }

    /// Completes after each look.
    pub(super) async fn looked(&mut self) {
        if self.clear_until.changed().await.is_err() {
            // The watcher ends only with the runtime.
            std::future::pending::<()>().await;
        }
    }

    /// Stores the last position, so that the events which were handled last are not taken for a gap once they have expired.
    pub(super) async fn finish(self) {
        self.stop.cancel();
        let _ = timeout(ANSWER_WITHIN, self.watcher).await;
    }
}

struct Watcher<I> {
    inbox: I,
    stream: Stream,
    context: Arc<ServiceContext>,
    readiness: Readiness,
    clear_until: watch::Sender<Option<Instant>>,
    /// `None` until a look has found no gap.
    position: Option<ReadPosition>,
    /// The stream at the previous look.
    earlier: Option<StreamState>,
    caught_up_at: Option<Instant>,
    /// The store may be slow, which must not delay a look.
    to_store: watch::Sender<Option<ReadPosition>>,
    stored_at: Instant,
}

impl<I: Inbox> Watcher<I> {
    async fn run(mut self, stop: CancellationToken) {
        let storing = store_each(self.inbox.clone(), Arc::clone(&self.context), self.to_store.subscribe());
        stop.run_until_cancelled(async { tokio::join!(self.look_regularly(), storing) }).await;
        if self.context.links.is_unavailable() || !self.context.history.is_verified() {
            return;
        }
        // A look vouches for what the stream had at the one before.
        let has_looked = self.look().await.is_ok() && self.look().await.is_ok();
        if let Some(position) = self.position.filter(|_| has_looked)
            && let Err(error) = self.inbox.store_read_position(position).await
        {
            tracing::warn!(%error, "the last position in the stream could not be stored");
        }
    }

    async fn look_regularly(&mut self) {
        loop {
            match self.look().await {
                Ok(()) => {
                    self.context.background.succeeded(TASK);
                    sleep(LOOK_EVERY).await;
                }
                // The pull reports a lost connection and a missing consumer.
                Err(error) if matches!(error.downcast_ref(), Some(StreamError::Away(_))) => {
                    tracing::debug!(%error, "the stream could not be checked for a gap");
                    sleep(RETRY_AFTER).await;
                }
                Err(error) => {
                    self.context.background.failed(TASK, &error);
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    async fn look(&mut self) -> anyhow::Result<()> {
        let began = Instant::now();
        let away = |why: &str| StreamError::Away(why.to_owned());
        // The consumer is read first. So if the stream still has all that follows the position, it had that at the time too.
        let stream = timeout(ANSWER_WITHIN, self.stream.state()).await.map_err(|_| away("no answer"))??;
        let consumer = stream.consumer.ok_or_else(|| away("the service has no consumer"))?;
        let known = self.position.map(|position| position.within(&stream, &consumer));
        let position = match known.filter(|position| position.gap(&stream).is_none() || self.was_caught_up()) {
            Some(position) => position,
            None => match self.investigate(&stream, &consumer).await? {
                Ok(position) => position,
                Err(gap) => {
                    self.hold(gap);
                    return Ok(());
                }
            },
        };
        if self.readiness.set_gap(None).is_some() {
            tracing::info!("the gap in the service's events has ended, so deliveries go on");
        }
        self.clear_until.send_replace(Some(began + patience::limit(CLEAR_FOR)));
        self.advance(position, stream, &consumer).await
    }

    fn was_caught_up(&self) -> bool {
        self.caught_up_at.is_some_and(|at| at.elapsed() < patience::limit(CAUGHT_UP_FOR))
    }

    /// Finds the position from the store, where other replicas and operators move it, or else the gap after it.
    async fn investigate(
        &mut self,
        stream: &StreamState,
        consumer: &ConsumerPosition,
    ) -> anyhow::Result<Result<ReadPosition, Gap>> {
        let stored = self.inbox.read_position().await?;
        let position = match self.position.max(stored) {
            Some(latest) => latest.within(stream, consumer),
            None => ReadPosition::first(stream, consumer),
        };
        let Some(gap) = position.gap(stream) else { return Ok(Ok(position)) };
        // Nothing starts while the rest is asked.
        self.clear_until.send_replace(None);
        let is_harmless = self.is_harmless(position.next_sequence, gap.next_sequence).await?;
        Ok(if is_harmless { Ok(position) } else { Err(gap) })
    }

    /// Whether the service is known to have missed nothing from the sequence `start` to that before `end`.
    async fn is_harmless(&self, start: u64, end: u64) -> anyhow::Result<bool> {
        let end = self.inbox.unexpired_from(end).await?;
        if end <= start {
            return Ok(true);
        }
        let report = self.stream.report().await?;
        let config = report["config"].as_object().context("the stream reports no configuration")?;
        Ok(retention::settled(config, self.context.name).is_some_and(|known| known.start <= start && end <= known.end))
    }

    fn hold(&mut self, gap: Gap) {
        self.earlier = None;
        if self.readiness.set_gap(Some(gap)).is_none() {
            let service = self.context.name;
            tracing::error!(
                "{gap}; nothing is delivered until you have made up for them, and run `meshctl streams accept-gap {service}`"
            );
        }
    }

    /// Moves the position past all that is settled. There is no gap after it.
    async fn advance(
        &mut self,
        mut position: ReadPosition,
        stream: StreamState,
        consumer: &ConsumerPosition,
    ) -> anyhow::Result<()> {
        let is_same =
            |earlier: &StreamState| earlier.created == stream.created && earlier.last_sequence <= stream.last_sequence;
        let earlier = self.earlier.replace(stream).filter(is_same);
        position.next_sequence = position.next_sequence.max(stream.first_sequence).max(1);
        position.taken_at = stream.read_at.into();
        self.position = Some(position);
        if consumer.in_flight + consumer.waiting == 0 {
            self.caught_up_at = Some(Instant::now());
            // The consumer may not have counted the latest events yet, but it has those of the look before.
            if let Some(earlier) = earlier {
                position.advance(earlier.last_sequence + 1, earlier.read_at);
            }
        } else if consumer.is_floor_known {
            let unsettled = position.next_sequence.max(consumer.acknowledged + 1);
            if unsettled <= stream.last_sequence
                && let Some((_, stored_at)) = self.stream.next_time("evt.>", unsettled).await?
            {
                position.advance(unsettled, stored_at);
            }
        }
        self.position = Some(position);
        self.store_if_due(position, earlier.is_some_and(|earlier| earlier.last_sequence == stream.last_sequence));
        Ok(())
    }

    fn store_if_due(&mut self, position: ReadPosition, is_stream_quiet: bool) {
        let stored = *self.to_store.borrow();
        let pause = match stored {
            Some(stored) if position.since.as_offset() >= stored.since.as_offset() + IDLE_STORE_EVERY => Duration::ZERO,
            Some(stored) if stored.next_sequence == position.next_sequence => return,
            Some(_) if !is_stream_quiet => STORE_EVERY,
            _ => Duration::ZERO,
        };
        if self.stored_at.elapsed() >= pause {
            self.stored_at = Instant::now();
            self.to_store.send_replace(Some(position));
        }
    }
}

async fn store_each(
    inbox: impl Inbox,
    context: Arc<ServiceContext>,
    mut positions: watch::Receiver<Option<ReadPosition>>,
) {
    while positions.changed().await.is_ok() {
        context.history.verified().await;
        let position = *positions.borrow_and_update();
        if let Some(position) = position
            && let Err(error) = inbox.store_read_position(position).await
        {
            tracing::warn!(%error, "the position in the stream could not be stored; it is tried again");
            sleep(STORE_EVERY).await;
            positions.mark_changed();
        }
    }
}
