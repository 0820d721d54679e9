//! Rebuilds a read model: resets its tables through the hooks of its subscribers, and feeds those the stream again.
//!
//! Recording a rebuild stops new claims, and the subscribers' deliveries are parked as in a pause. Once the older claims have ended,
//! everything that the subscribers have handled lies before the stream's end. The rebuild applies the stream up to there, and the
//! parked deliveries follow.

mod fill;
mod page;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::rebuild::Gaps;
use sqlx::PgPool;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::delivery::versions::find_readable;
use crate::delivery::{Delivery, ErasedSubscriber, Incoming, Outage, Registry};
use crate::nats::Broker;
use crate::nats::stream::{Consumption, Stream, StreamState};
use crate::store::postgres::erasure::gaps;
use crate::store::postgres::rebuild::apply::{Applier, Feed};
use crate::store::postgres::rebuild::model::ReadModel;
use crate::store::postgres::rebuild::run::{self, Run};
use crate::store::postgres::{SqlInbox, lease};

const TASK_NAME: &str = "rebuild";

/// The polling interval for rebuilds that another replica recorded or left.
const POLL: Duration = Duration::from_secs(1);

/// The polling interval while older claims are open.
const CLAIMS_POLL: Duration = Duration::from_millis(50);

/// The most concurrent transactions, as in the consumer. They take at most a quarter of the pool.
const LANES_MAX: u32 = 4;

/// The number of pages that use one lane after a transaction failed, as they do when handlers contend for a row.
const AFTER_FAILURE: u32 = 32;

/// The number of events in a lane's first transaction of a page. The later ones are sized to take [`BUDGET`].
const FIRST_BATCH: usize = 32;

/// The target duration of a transaction, which holds its locks and delays a shutdown for that long.
const BUDGET: Duration = Duration::from_millis(250);

/// The rebuilds of one service.
pub(crate) struct Rebuilder {
    pub(super) registry: Registry,
    pub(super) stream: Stream,
    /// Notified when a rebuild has been recorded.
    pub(super) started: Notify,
    /// Cancelled once every new subscriber of a read model is recorded. Until then, this replica must run no delivery.
    pub(crate) admitted: CancellationToken,
    delivery: Delivery<SqlInbox>,
}

impl Rebuilder {
    pub(crate) fn new(inbox: SqlInbox, registry: Registry, broker: &Arc<Broker>) -> Arc<Self> {
        let context = Arc::clone(&inbox.context);
        let stream = Stream::new(Arc::clone(broker), context.name, Consumption::Subscribers);
        Arc::new(Self {
            registry,
            stream,
            started: Notify::new(),
            admitted: CancellationToken::new(),
            delivery: Delivery::new(inbox, context, Duration::ZERO),
        })
    }

    pub(super) fn pool(&self) -> &PgPool {
        &self.delivery.inbox.pool
    }

    /// The number of messages that have expired from the stream, and the gaps that the read model may have among the others.
    pub(super) async fn missing(&self, model: &ReadModel, state: &StreamState) -> anyhow::Result<(u64, Gaps)> {
        let mut deleted = self.stream.deleted().await?;
        let unexpired_from = gaps::unexpired_from(self.pool(), state.first_sequence).await?;
        deleted.extend(unexpired_from..state.first_sequence);
        let types = Vec::from_iter(model.reads().iter().map(ToString::to_string));
        let gaps = Gaps {
            erased: gaps::erased(self.pool(), &types, state.created, unexpired_from).await?,
            unknown: gaps::unrecorded(self.pool(), state.created, &deleted).await?.len() as u64,
        };
        Ok((unexpired_from.saturating_sub(1), gaps))
    }

    /// The number of the stream's messages of the read model's events, in any major version.
    pub(super) async fn count(&self, model: &ReadModel) -> anyhow::Result<u64> {
        let mut count = 0;
        for event in model.events() {
            count += self.stream.count(&page::filter(&event)).await?;
        }
        Ok(count)
    }

    /// Records the fills of new subscribers, and then works on recorded rebuilds until `soft` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, soft: CancellationToken) {
        let models = Vec::from_iter(ReadModel::all(&self.registry).filter(ReadModel::fills_itself));
        soft.run_until_cancelled(self.admit_all(&models)).await;
        join_all(models.iter().map(|model| self.follow(model, &soft)).collect::<Vec<_>>()).await;
        soft.cancelled().await;
    }

    async fn follow(&self, model: &ReadModel, soft: &CancellationToken) {
        let context = &self.delivery.context;
        while !soft.is_cancelled() {
            let started = self.started.notified();
            let worked = context.links.bound(self.work(model, &soft.child_token())).await;
            context.background.record(TASK_NAME, worked);
            tokio::select! {
                () = context.until_work(TASK_NAME, POLL, |pending| pending.has_rebuild) => {}
                () = started => {}
                () = soft.cancelled() => {}
            }
        }
    }

    /// Takes the next step of the read model's rebuild, if there is one and no other replica is at it.
    async fn work(&self, model: &ReadModel, stop: &CancellationToken) -> anyhow::Result<()> {
        let due = Run::due(self.pool(), model).await?;
        let Some(run) = due.filter(|run| run.is_fill() || model.refusal().is_none()) else { return Ok(()) };
        // A subscriber has joined the read model since the run was recorded.
        if !run.is_fill() && run.subscribers != model.names {
            return Ok(run::start_over(self.pool(), model).await?);
        }
        let applier = Applier { inbox: self.delivery.inbox.clone(), model: model.only(run.subscribers.clone()), run };
        let mut ended = Ok(());
        let step = async {
            ended =
                if applier.run.is_reset { self.feed(&applier, stop).await } else { self.reset(&applier, stop).await };
        };
        lease::hold_during(&applier.inbox, applier.model.leader(), stop, step).await?;
        if let Err(error) = &ended {
            applier.run.record_error(self.pool(), &protocol::errors::describe(&**error), false).await?;
        }
        ended
    }

    async fn reset(&self, applier: &Applier, stop: &CancellationToken) -> anyhow::Result<()> {
        // A handler that committed after the hook would have its event applied twice.
        let mut open = run::claiming(self.pool(), None).await?;
        while !open.is_empty() {
            if stop.run_until_cancelled(sleep(CLAIMS_POLL)).await.is_none() {
                return Ok(());
            }
            open = run::claiming(self.pool(), Some(open)).await?;
        }
        let state = self.stream.state().await?;
        match applier.reset(state.created, state.first_sequence.max(1)..=state.last_sequence).await? {
            Ok(()) => self.started.notify_waiters(),
            Err(failure) => {
                applier.run.record_error(self.pool(), &format!("the reset hook failed: {failure}"), true).await?;
            }
        }
        Ok(())
    }

    /// Applies one page while it reads the next, until the rebuild is finished, paused or replaced.
    async fn feed(&self, applier: &Applier, stop: &CancellationToken) -> anyhow::Result<()> {
        let run = &applier.run;
        let events = applier.model.events();
        let read = |from: u64| page::read(&self.stream, &events, from..run.last_sequence + 1);
        // Events of different types may meet in one row although their keys differ, as those of an order and of its lines do.
        let lanes_max = if events.len() > 1 { 1 } else { LANES_MAX };
        let lanes_max = (self.pool().options().get_max_connections() / 4).clamp(1, lanes_max);
        let mut page = read(run.next_sequence).await?;
        let mut serial_pages = 0_u32;
        loop {
            let lanes = self.lanes(applier, page.events, if serial_pages > 0 { 1 } else { lanes_max }).await?;
            let applying: Vec<_> = lanes.iter().map(|lane| apply_lane(applier, lane, stop)).collect();
            let (applied, following) = tokio::join!(join_all(applying), read(page.next));
            let has_failed = applied.into_iter().collect::<Result<Vec<bool>, _>>()?.contains(&false);
            serial_pages = if has_failed { AFTER_FAILURE } else { serial_pages.saturating_sub(1) };
            let state = self.stream.state().await?;
            if is_stream_replaced(run, &state) {
                return Ok(self.start_over(applier, &state).await?);
            }
            if stop.is_cancelled() || !run.advance(self.pool(), page.next).await? {
                return Ok(());
            }
            if page.next > run.last_sequence {
                tracing::info!(subscriber = applier.model.name, "the rebuild has finished");
                return Ok(());
            }
            page = following?;
        }
    }

    async fn start_over(&self, applier: &Applier, stream: &StreamState) -> sqlx::Result<()> {
        if applier.run.is_fill() {
            crate::store::postgres::rebuild::fill::start_over(self.pool(), &applier.model, stream).await
        } else {
            run::start_over(self.pool(), &applier.model).await
        }
    }

    /// Whether the subscriber gets this message. It does get one that it cannot read, as a dead letter, if the event has no other version.
    async fn is_fed(&self, subscriber: &dyn ErasedSubscriber, event: &Incoming) -> Result<bool, Outage> {
        let is_subscribed = event.subject_type().is_some_and(|it| it.same_event(subscriber.event_type()));
        if !is_subscribed || !subscriber.lacks_version_of(event) {
            return Ok(is_subscribed);
        }
        let readable = find_readable(&self.stream, subscriber, event).await;
        Ok(readable.map_err(|error| Outage(error.to_string()))?.is_none())
    }

    /// Splits the events that the consumer would deliver into lanes, so that each key stays in one.
    async fn lanes(&self, applier: &Applier, events: Vec<Incoming>, count: u32) -> Result<Vec<Vec<Feed>>, Outage> {
        let mut lanes = vec![Vec::new(); count as usize];
        let hasher = RandomState::new();
        for event in events.into_iter().map(Arc::new) {
            let lane = &mut lanes[(hasher.hash_one(event.key()) % u64::from(count)) as usize];
            for subscriber in &applier.model.subscribers {
                if self.is_fed(&**subscriber, &event).await? {
                    let recorded = self.delivery.as_recorded(subscriber.name(), &event).await?;
                    lane.push((Arc::clone(subscriber), recorded.unwrap_or_else(|| Arc::clone(&event))));
                }
            }
        }
        Ok(lanes)
    }
}

/// Whether the run's sequences have lost their meaning.
fn is_stream_replaced(run: &Run, state: &StreamState) -> bool {
    // The database stores less than the server's nanoseconds.
    let is_same = run.stream_created.is_some_and(|created| (created - state.created).abs() < Duration::from_millis(1));
    !is_same || state.last_sequence < run.last_sequence
}

/// Applies events in their order. Returns false if a shared transaction failed.
async fn apply_lane(applier: &Applier, mut events: &[Feed], stop: &CancellationToken) -> Result<bool, Outage> {
    let mut size = FIRST_BATCH;
    let mut went_well = true;
    while !events.is_empty() && !stop.is_cancelled() {
        let begun = Instant::now();
        let (batch, rest) = events.split_at(size.min(events.len()));
        went_well &= applier.apply(batch).await?;
        size = (batch.len() as f64 * BUDGET.div_duration_f64(begun.elapsed())).ceil() as usize;
        events = rest;
    }
    Ok(went_well)
}
