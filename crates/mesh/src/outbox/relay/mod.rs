//! The relay: claims committed events, publishes them and moves them out of the outbox, under leases shared with other replicas.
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
mod settle;
mod settler;
mod unmoved;

use std::sync::Arc;
use std::time::Duration;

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
use crate::postgres::relay_pool::RelayPool;
use ahead::Ahead;
use conclude::RoundEnd;
use keeper::{HeldLeases, Shared};
use publish::Publisher;
use reader::Reader;
use row::Row;
use settle::StreamIdentity;
use settler::Settler;

/// The poll that backs up the best-effort wake-ups. A commit of this process always wakes the relay, so polling only finds rows
/// from other writers whose hint did not arrive.
const POLL: Backoff = Backoff { first: Duration::from_millis(25), longest: Duration::from_millis(100) };

/// After this many claims without such a row, five seconds at most, the relay polls less often.
const POLLS_BEFORE_REST: u32 = 50;
const POLL_AT_REST: Duration = Duration::from_millis(400);

/// How often an outbox that is known to be empty is read anyway.
const POLL_WHEN_EMPTY: Duration = Duration::from_secs(15);

/// How long the relay only publishes after an event has ended its rest. All of its bookkeeping is overdue by then, and would
/// compete with the flow that the event belongs to.
const BOOKKEEPING_AFTER_REST: Duration = Duration::from_millis(100);

/// The back-off after the database or the broker failed as a whole.
const PAUSE: Backoff = Backoff { first: Duration::from_millis(100), longest: Duration::from_secs(1) };

/// How long the stream's identity is cached while the connection holds. The stream may be recreated without a disconnection.
const STREAM_FOR: Duration = Duration::from_secs(30);

/// The relay of one process.
#[derive(Debug)]
pub(crate) struct Relay {
    pool: RelayPool,
    context: Arc<ServiceContext>,
    broker: Arc<Broker>,
    soft: CancellationToken,
    shared: Arc<Shared>,
    reader: Reader,
    publisher: Publisher,
    settler: Settler,
    /// The cached stream identity, with the disconnect count and the time of its lookup.
    stream: Option<(StreamIdentity, u64, Instant)>,
    /// The next round, read while the previous one was published.
    ahead: Ahead,
    handover: mpsc::Receiver<Committed>,
    /// Commits received from the handover during the last wait.
    handed: Vec<Committed>,
    held: HeldLeases,
    last_claim: Instant,
    /// Whether the last wait ended with a commit, whose rows then come before any bookkeeping.
    is_woken: bool,
    /// The earliest time for the next bookkeeping or poll.
    bookkeeping_from: Instant,
    idle_polls: u32,
    failures: u32,
    dead_keys_due: Instant,
    /// The generation of database connections on which this state is based.
    generation: u64,
}

/// Why an iteration of the relay loop failed.
#[derive(Debug, thiserror::Error)]
enum TurnError {
    #[error("the database did not answer")]
    Database(#[from] sqlx::Error),
    #[error("the broker did not answer: {0}")]
    Broker(String),
    #[error("published rows cannot be moved out of the outbox")]
    Unmoved,
}

impl Relay {
    /// Creates a relay with exclusive use of `pool`. Once `soft` is cancelled, it stops publishing and no longer waits for an
    /// unavailable database.
    pub(crate) fn new(
        pool: RelayPool,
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
            held: HeldLeases::default(),
            last_claim: Instant::now(),
            is_woken: false,
            bookkeeping_from: Instant::now(),
            idle_polls: 0,
            failures: 0,
            dead_keys_due: Instant::now(),
        }
    }

    /// Moves acknowledged rows immediately, for a process that waits for the outbox to be empty.
    pub(crate) fn move_at_once(&mut self) {
        self.settler.gathers = false;
    }

    /// Publishes until the soft token is cancelled, then finishes the current round and releases the leases.
    pub(crate) async fn run(mut self) {
        // Without its keeper the relay would wait for leases forever. So if the keeper ends, the relay and the process end too.
        let soft = self.soft.child_token();
        let ends_the_relay = soft.clone().drop_guard();
        let keeper_stop = CancellationToken::new();
        let shared = Arc::clone(&self.shared);
        let silence = self.broker.silence();
        let keeper = keeper::keep(self.pool.clone(), Arc::clone(&self.context), shared, silence, keeper_stop.clone());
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

    /// Publishes one round, or waits once for work.
    async fn turn(&mut self, soft: &CancellationToken) -> Result<(), TurnError> {
        if self.generation != self.context.links.generation() {
            self.start_over().await;
            return Ok(());
        }
        let moved = self.settler.finish(usize::MAX).await;
        self.take_in(moved);
        self.follow_leases();
        if self.reader.holds_nothing() {
            metrics::relay_state(if *self.broker.silence().borrow() { RelayState::Stalled } else { RelayState::Idle });
            self.wait_for_leases(soft).await;
            return Ok(());
        }
        let identity = self.stream_identity().await?;
        self.follow_unmoved(identity).await?;
        let is_woken = std::mem::take(&mut self.is_woken);
        if !is_woken && Instant::now() >= self.bookkeeping_from {
            if self.empty_at().is_some() {
                self.wait_for_events(soft).await;
                return Ok(());
            }
            self.follow_dead_keys().await?;
            self.reader.advance_floors().await?;
        }
        let Ahead { mut rows, prepared } = std::mem::take(&mut self.ahead).still_publishable(&mut self.reader);
        if rows.is_empty() {
            rows = self.next_rows(is_woken).await?;
        }
        if rows.is_empty() {
            if !is_woken {
                self.wait_for_events(soft).await;
            }
            return Ok(());
        }
        self.reader.settled_up_to = None;
        failpoints::hit("relay.after_claim");
        if self.held.deadline.is_none_or(|deadline| Instant::now() >= deadline) {
            self.reader.give_back(rows.iter().map(|row| row.seq));
            self.forget("the lease ran out before the rows could be published");
            return Ok(());
        }
        metrics::relay_state(RelayState::Publishing);
        self.round(identity, Ahead { rows, prepared }).await
    }

    /// Drops all in-memory state, as a restart would. The last iteration may have been aborted anywhere, and handed-over rows
    /// may come from a database server that has lost them.
    async fn start_over(&mut self) {
        let generation = self.context.links.generation();
        // Finish the moves first, or acknowledged rows would be republished.
        self.settler.finish(0).await;
        self.reader = Reader::new(self.pool.clone());
        self.ahead = Ahead::default();
        self.handed.clear();
        while self.handover.try_recv().is_ok() {}
        self.held = HeldLeases { renewal: self.held.renewal, ..HeldLeases::default() };
        self.shared.doubt();
        self.generation = generation;
    }

    /// Returns the handed-over rows, or claims from the outbox if it may hold others. A claim also sees the handed-over rows.
    async fn next_rows(&mut self, is_woken: bool) -> sqlx::Result<Vec<Row>> {
        let mut handed = std::mem::take(&mut self.handed);
        if !handed.is_empty() || !self.reader.has_read_all {
            handed.extend(std::iter::from_fn(|| self.handover.try_recv().ok()));
        }
        let own: usize = handed.iter().map(|committed| committed.rows.len()).sum();
        if let Some(rows) = self.reader.adopt(handed) {
            return Ok(rows);
        }
        self.last_claim = Instant::now();
        let rows = self.reader.claim().await?;
        // Rows that were handed over or hinted at are no reason to poll more often.
        self.idle_polls = if rows.len() > own && !is_woken { 0 } else { self.idle_polls.saturating_add(1) };
        Ok(rows)
    }

    /// Publishes a round. If it is full enough to suggest a backlog, prepares the next one concurrently.
    async fn round(&mut self, identity: StreamIdentity, Ahead { rows, prepared }: Ahead) -> Result<(), TurnError> {
        self.report_work();
        let (round, ahead) = if ahead::is_deep(&rows) {
            let method = self.publisher.choose_ahead(rows.len());
            let id = self.context.clock.draw_id().to_string();
            let ahead = Ahead::read(&mut self.reader, &self.broker, method, id);
            tokio::join!(self.publisher.publish(&rows, prepared), ahead)
        } else {
            (self.publisher.publish(&rows, prepared).await, Ok(Ahead::default()))
        };
        // Apply the outcomes first: stored rows must be moved even if reading ahead failed.
        let ended = self.conclude(identity, &rows, round).await;
        self.ahead = ahead?;
        if !matches!(ended, Ok(RoundEnd::Stored)) {
            self.drop_ahead();
        }
        match ended? {
            RoundEnd::Stored | RoundEnd::Partly => Ok(()),
            RoundEnd::Nothing => Err(TurnError::Broker("no row of the round was stored".to_owned())),
        }
    }

    /// Applies the latest renewal, and reports the groups in flight to the keeper.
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

    fn take_over(&mut self, newest: HeldLeases) {
        if newest.leases.iter().any(|lease| !self.held.leases.contains(lease)) {
            // The previous holder may just have moved a row to `outbox_dead`.
            self.dead_keys_due = Instant::now();
            self.bookkeeping_from = Instant::now();
            self.is_woken = false;
        }
        self.reader.set_leases(&newest.leases);
        self.reader.blocked.unmoved.follow(&newest.leases);
        metrics::relay_leases(newest.leases.len() as u64);
        self.context.wake.set_alone(newest.leases.len() == super::BUCKET_GROUPS as usize);
        self.held = newest;
    }

    /// The stream's identity. It is looked up again after every disconnection and periodically, because the stream may have
    /// been recreated.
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

    /// The outbox's last sequence, if a claim would find nothing: every row up to it has left, and the shared poll has seen no
    /// later one. A dead row is the exception, because it returns under its old sequence.
    fn empty_at(&self) -> Option<i64> {
        let settled = self.reader.settled_up_to?;
        let is_at_rest = self.idle_polls >= POLLS_BEFORE_REST && self.last_claim.elapsed() < POLL_WHEN_EMPTY;
        let is_last = self.context.latest_poll.shows(|pending| pending.outbox_sequence == settled);
        (is_at_rest && is_last && !self.reader.blocked.has_dead()).then_some(settled)
    }

    async fn wait_for_events(&mut self, soft: &CancellationToken) {
        metrics::relay_state(RelayState::Idle);
        let pause = if self.idle_polls < POLLS_BEFORE_REST { POLL.delay(self.idle_polls.max(1)) } else { POLL_AT_REST };
        let poll = self.bookkeeping_from.max(self.last_claim + pause);
        let until = self.reader.blocked.next_due(Instant::now()).map_or(poll, |due| due.min(poll));
        let empty_at = self.empty_at();
        let written = self.context.latest_poll.wait_while(|pending| Some(pending.outbox_sequence) == empty_at);
        // Biased, so that a steady handover starves neither the other processes' rows nor the poll.
        tokio::select! {
            biased;
            () = soft.cancelled() => {}
            () = self.context.wake.for_relay() => {
                self.is_woken = true;
                self.reader.has_read_all = false;
            }
            () = tokio::time::sleep_until(until), if empty_at.is_none() => self.reader.has_read_all = false,
            // The timeout lets the relay follow its leases.
            _ = tokio::time::timeout(POLL_AT_REST, written), if empty_at.is_some() => {}
            Some(committed) = self.handover.recv() => {
                self.is_woken = true;
                self.handed.push(committed);
            }
        }
        if self.is_woken && empty_at.is_some() {
            self.bookkeeping_from = Instant::now() + BOOKKEEPING_AFTER_REST;
        }
    }

    /// Sleeps for `pause`, or until a lost connection is restored.
    async fn pause(&self, pause: Duration, soft: &CancellationToken) {
        let lost = !self.broker.events().is_connected();
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.broker.events().connected(), if lost => {}
            () = soft.cancelled() => {}
        }
    }
}
