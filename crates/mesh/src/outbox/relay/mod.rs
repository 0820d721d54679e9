//! Publishes committed facts: claim, publish, move, under leases shared with the other replicas.
//!
//! The loop owns no transaction across a network call: a claim is one statement, the publish happens outside the database,
//! the move is one statement fenced by the lease's epoch. While one round is being published, the next is read and the
//! one before it is moved. Rows that this process commits are handed over in memory, and need no claim.

mod ahead;
mod blocked;
mod claim;
mod conclude;
mod floor;
mod keeper;
mod leases;
mod outcome;
mod publish;
mod reader;
mod recent;
mod row;
mod session;
mod settle;
mod settler;
mod unmoved;

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::handover::Committed;
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::base::metrics::{self, RelayState};
use crate::nats::{Broker, STREAM};
use ahead::Ahead;
use conclude::RoundEnd;
use keeper::{Held, Shared};
use publish::Publisher;
use reader::Reader;
use row::Row;
use settle::StreamIdentity;
use settler::Settler;

/// The poll that is the truth behind all wake-ups. A commit of this process always wakes the relay, so that it finds only what
/// others have written and could not tell.
const POLL: Backoff = Backoff { first: Duration::from_millis(25), longest: Duration::from_millis(100) };

/// After so many polls in a row that found nothing, about half a minute, the relay polls less often.
const POLLS_BEFORE_REST: u32 = 300;
const POLL_AT_REST: Duration = Duration::from_millis(400);

/// Pauses after the database or the broker failed as a whole.
const PAUSE: Backoff = Backoff { first: Duration::from_millis(100), longest: Duration::from_secs(1) };

/// How long the stream is taken for the same one while the connection holds: somebody may make it anew under it.
const STREAM_FOR: Duration = Duration::from_secs(30);

/// The relay of one process.
#[derive(Debug)]
pub(crate) struct Relay {
    pool: PgPool,
    context: Arc<ServiceContext>,
    broker: Arc<Broker>,
    soft: CancellationToken,
    shared: Arc<Shared>,
    reader: Reader,
    publisher: Publisher,
    settler: Settler,
    /// The stream that acknowledges, after how many lost connections it was looked up, and when.
    stream: Option<(StreamIdentity, u64, Instant)>,
    /// Read while the last round was published.
    ahead: Ahead,
    handover: mpsc::Receiver<Committed>,
    /// Taken from the handover by the last wait.
    handed: Vec<Committed>,
    held: Held,
    last_claim: Instant,
    idle_polls: u32,
    failures: u32,
    dead_keys_due: Instant,
    /// The generation of database connections that all this was learnt from.
    generation: u64,
}

/// Why a turn ended early.
#[derive(Debug, thiserror::Error)]
enum TurnError {
    #[error("the database did not answer")]
    Database(#[from] sqlx::Error),
    #[error("the broker did not answer: {0}")]
    Broker(String),
    #[error("what is published does not leave the outbox")]
    Unmoved,
}

impl Relay {
    /// A relay over `pool`, which it shares with nothing else. It publishes until `soft`, and from then on
    /// waits no more for a database that is away.
    pub(crate) fn new(
        pool: PgPool,
        context: Arc<ServiceContext>,
        broker: Arc<Broker>,
        handover: mpsc::Receiver<Committed>,
        soft: CancellationToken,
    ) -> Self {
        let settler = Settler::new(pool.clone(), Arc::clone(&context), soft.clone());
        Self {
            generation: context.links.generation(),
            reader: Reader::new(pool.clone()),
            publisher: Publisher::new(Arc::clone(&broker), Arc::clone(&context)),
            shared: Arc::default(),
            pool,
            context,
            broker,
            soft,
            settler,
            stream: None,
            ahead: Ahead::default(),
            handover,
            handed: Vec::new(),
            held: Held::default(),
            last_claim: Instant::now(),
            idle_polls: 0,
            failures: 0,
            dead_keys_due: Instant::now(),
        }
    }

    /// Moves acknowledged rows at once, for a process in which somebody waits for the outbox to be empty.
    pub(crate) fn move_at_once(&mut self) {
        self.settler.gathers = false;
    }

    /// Publishes until the soft token; then ends the round in hand and gives up the leases.
    pub(crate) async fn run(mut self) {
        // Without its keeper the relay would wait for leases for ever. It ends with it, and so does the process.
        let soft = self.soft.child_token();
        let ends_the_relay = soft.clone().drop_guard();
        let keeper_stop = CancellationToken::new();
        let keeper =
            keeper::keep(self.pool.clone(), Arc::clone(&self.context), Arc::clone(&self.shared), keeper_stop.clone());
        let keeper = tokio::spawn(async move {
            let _guard = ends_the_relay;
            keeper.await;
        });
        let context = Arc::clone(&self.context);
        while soft.run_until_cancelled(context.history.verified()).await.is_some() {
            match context.links.bound(self.turn(&soft)).await {
                Ok(()) => self.failures = 0,
                Err(error) => {
                    self.failures = self.failures.saturating_add(1);
                    metrics::relay_state(RelayState::Stalled);
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        failures = self.failures,
                        "the relay pauses"
                    );
                    let pause = jittered(PAUSE.delay(self.failures), &*self.context.clock);
                    self.pause(pause, &soft).await;
                }
            }
        }
        self.drop_ahead();
        let moved = self.settler.finish(0).await;
        self.take_in(moved);
        keeper_stop.cancel();
        if let Err(error) = keeper.await {
            tracing::error!(%error, "the keeper of the relay's leases ended");
        }
        metrics::relay_state(RelayState::Off);
    }

    /// One round, or one wait.
    async fn turn(&mut self, soft: &CancellationToken) -> Result<(), TurnError> {
        if self.generation != self.context.links.generation() {
            self.start_over().await;
            return Ok(());
        }
        let moved = self.settler.finish(usize::MAX).await;
        self.take_in(moved);
        self.follow_leases();
        if self.reader.holds_nothing() {
            metrics::relay_state(RelayState::Idle);
            self.wait_for_leases(soft).await;
            return Ok(());
        }
        let identity = self.stream_identity().await?;
        self.follow_dead_keys().await?;
        self.follow_unmoved(identity).await?;
        self.reader.advance_floors().await?;
        let Ahead { mut rows, prepared } = std::mem::take(&mut self.ahead).still_publishable(&mut self.reader);
        if rows.is_empty() {
            rows = self.next_rows().await?;
        }
        if rows.is_empty() {
            metrics::relay_state(RelayState::Idle);
            self.wait_for_facts(soft).await;
            return Ok(());
        }
        failpoints::hit("relay.after_claim");
        if self.held.deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            self.reader.give_back(rows.iter().map(|row| row.seq));
            self.forget("the lease ran out before the rows could be published");
            return Ok(());
        }
        metrics::relay_state(RelayState::Publishing);
        self.round(identity, Ahead { rows, prepared }).await
    }

    /// Forgets all that is in memory, as a new process would. The last turn may have been ended anywhere, and rows that were handed
    /// over may be those of a server that has lost them.
    async fn start_over(&mut self) {
        let generation = self.context.links.generation();
        // What is acknowledged would otherwise be published again.
        self.settler.finish(0).await;
        self.reader = Reader::new(self.pool.clone());
        self.ahead = Ahead::default();
        self.handed.clear();
        while self.handover.try_recv().is_ok() {}
        self.held = Held { renewal: self.held.renewal, ..Held::default() };
        self.shared.doubt();
        self.generation = generation;
    }

    /// The rows that were handed over, or those of the outbox when something else may be there. A claim sees the handed rows too.
    async fn next_rows(&mut self) -> sqlx::Result<Vec<Row>> {
        let mut handed = std::mem::take(&mut self.handed);
        if !handed.is_empty() || !self.reader.has_read_all {
            handed.extend(std::iter::from_fn(|| self.handover.try_recv().ok()));
        }
        if let Some(rows) = self.reader.adopt(handed) {
            return Ok(rows);
        }
        self.last_claim = Instant::now();
        let rows = self.reader.claim().await?;
        self.idle_polls = if rows.is_empty() { self.idle_polls.saturating_add(1) } else { 0 };
        Ok(rows)
    }

    /// Publishes a round; prepares the next one meanwhile when this one was full enough to promise more.
    async fn round(&mut self, identity: StreamIdentity, Ahead { rows, prepared }: Ahead) -> Result<(), TurnError> {
        self.report_work();
        let (round, ahead) = if ahead::is_deep(&rows) {
            let (method, id) = (self.publisher.choose_ahead(rows.len()), self.context.clock.draw_id().to_string());
            let ahead = Ahead::read(&mut self.reader, &self.broker, method, id);
            tokio::join!(self.publisher.publish(&rows, prepared), ahead)
        } else {
            (self.publisher.publish(&rows, prepared).await, Ok(Ahead::default()))
        };
        // The outcomes first: what was stored must be moved even when reading ahead failed.
        let ended = self.conclude(identity, &rows, round).await;
        self.ahead = ahead?;
        if !matches!(ended, Ok(RoundEnd::Stored)) {
            self.drop_ahead();
        }
        if self.publisher.replace_leaky_client().await {
            self.stream = None;
        }
        match ended? {
            RoundEnd::Stored | RoundEnd::Partly => Ok(()),
            RoundEnd::Nothing => Err(TurnError::Broker("no row of the round was stored".to_owned())),
        }
    }

    /// Takes over the newest renewal, and tells the keeper what is in flight.
    fn follow_leases(&mut self) {
        let newest = self.shared.held.borrow().clone();
        if newest.renewal != self.held.renewal {
            self.take_over(newest);
        }
        self.report_work();
    }

    fn report_work(&self) {
        self.shared.report(self.held.renewal, self.reader.busy_groups());
    }

    fn take_over(&mut self, newest: Held) {
        if newest.leases.iter().any(|lease| !self.held.leases.contains(lease)) {
            // The holder before may have put a row aside a moment ago.
            self.dead_keys_due = Instant::now();
        }
        self.reader.set_leases(&newest.leases);
        self.reader.blocked.unmoved.follow(&newest.leases);
        metrics::relay_leases(newest.leases.len() as u64);
        self.context.wake.set_alone(newest.leases.len() == super::BUCKET_GROUPS as usize);
        self.held = newest;
    }

    /// The stream's identity; looked up again after every lost connection and every now and then, because it may be another
    /// stream by then.
    async fn stream_identity(&mut self) -> Result<StreamIdentity, TurnError> {
        let events = self.broker.events();
        let disconnects = events.disconnects();
        if let Some((identity, seen, looked_up)) = self.stream
            && seen == disconnects
            && looked_up.elapsed() < STREAM_FOR
            && events.is_connected()
        {
            return Ok(identity);
        }
        if !events.is_connected() {
            return Err(TurnError::Broker("not connected".to_owned()));
        }
        let info = self.broker.connection().jetstream.get_stream(STREAM).await;
        let stream = info.map_err(|error| TurnError::Broker(format!("stream {STREAM}: {error}")))?;
        let identity = StreamIdentity { created: stream.cached_info().created };
        self.stream = Some((identity, disconnects, Instant::now()));
        self.reader.forget_recent();
        Ok(identity)
    }

    async fn wait_for_leases(&mut self, soft: &CancellationToken) {
        let mut renewals = self.shared.held.subscribe();
        let seen = self.held.renewal;
        tokio::select! {
            _ = renewals.wait_for(|held| held.renewal > seen) => {}
            () = soft.cancelled() => {}
        }
    }

    async fn wait_for_facts(&mut self, soft: &CancellationToken) {
        let pause = if self.idle_polls < POLLS_BEFORE_REST { POLL.delay(self.idle_polls.max(1)) } else { POLL_AT_REST };
        let poll = self.last_claim + pause;
        let until = self.reader.blocked.next_due(Instant::now()).map_or(poll, |due| due.min(poll));
        // In this order, so that a steady handover starves neither the other processes' rows nor the poll.
        tokio::select! {
            biased;
            () = soft.cancelled() => {}
            () = self.context.wake.for_relay() => self.idle_polls = 0,
            () = tokio::time::sleep_until(until) => {}
            Some(committed) = self.handover.recv() => return self.handed.push(committed),
        }
        self.reader.has_read_all = false;
    }

    /// Waits out a pause, or less when the connection comes back meanwhile.
    async fn pause(&self, pause: Duration, soft: &CancellationToken) {
        let lost = !self.broker.events().is_connected();
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.broker.events().connected(), if lost => {}
            () = soft.cancelled() => {}
        }
    }
}
