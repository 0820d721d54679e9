//! Moves acknowledged rows to `outbox_sent` in the background, while the relay publishes the next round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sqlx::PgConnection;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::settle::{self, Acknowledged, Stayed, StreamIdentity};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::failpoints;
use crate::postgres::errors::{is_cancelled, is_conflict, is_outage};
use crate::postgres::relay_pool::RelayPool;

/// The back-off for moving rows while the database is unavailable. They are already acknowledged, so republishing them would
/// only create duplicates.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(2) };

/// The connections of the reader and of the leases. Each further one of the relay's pool runs a move.
const OTHER_CONNECTIONS: usize = 2;

/// How long a move waits for the rows of further rounds. Each move is a commit, and no saga waits for it. After a crash the rows
/// are published again, and the stream drops them as duplicates.
const GATHER_FOR: Duration = Duration::from_millis(400);

/// A move stops waiting when no round has ended for this long.
const GATHER_GAP: Duration = Duration::from_millis(100);

/// Once rounds have followed each other for this long, moves wait for their full time: the next round is likely to come.
const STEADY_AFTER: Duration = Duration::from_secs(2);

/// This many rows are moved without waiting for more.
const GATHER_MAX: usize = 256;

/// Runs the moves.
#[derive(Debug)]
pub(super) struct Settler {
    pool: RelayPool,
    context: Arc<ServiceContext>,
    stop: CancellationToken,
    running: VecDeque<Moving>,
    /// Whether moves wait for more rows.
    pub(super) gathers: bool,
    /// Adds rows to the last of the running moves while it waits for more.
    gathering: Option<(StreamIdentity, mpsc::UnboundedSender<Vec<Acknowledged>>)>,
    /// Whether the last round was large. The tail of a backlog is then moved without waiting.
    was_large: bool,
    last_round_at: Instant,
    /// The end of the last pause between rounds that a move could not have waited out.
    busy_since: Instant,
}

/// The sequences being moved, and the task that moves them.
type Moving = (Vec<i64>, JoinHandle<MoveEnd>);

/// How a move ended. The default stands for an abandoned move, whose result is unknown.
#[derive(Debug, Default)]
struct MoveEnd {
    complete: bool,
    stayed: Vec<Stayed>,
}

/// A finished move.
#[derive(Debug)]
pub(super) struct Moved {
    /// The rows that were acknowledged.
    pub(super) sequences: Vec<i64>,
    /// Whether all rows except `stayed` left the outbox. If not, a lease was lost.
    pub(super) complete: bool,
    /// The rows that are still in the outbox although their lease is held.
    pub(super) stayed: Vec<Stayed>,
}

impl Settler {
    /// `stop` ends the wait for an unavailable database. The next lease holder then republishes the rows that were not moved.
    pub(super) fn new(pool: RelayPool, context: Arc<ServiceContext>, stop: CancellationToken) -> Self {
        Self {
            pool,
            context,
            stop,
            running: VecDeque::new(),
            gathers: true,
            gathering: None,
            was_large: false,
            last_round_at: Instant::now(),
            busy_since: Instant::now(),
        }
    }

    /// Starts a move, or adds the rows to one that waits. Returns the moves that had to end first.
    pub(super) async fn start(&mut self, identity: StreamIdentity, rows: Vec<Acknowledged>) -> Vec<Moved> {
        let is_large = rows.len() >= GATHER_MAX;
        let gathers = !std::mem::replace(&mut self.was_large, is_large) && !is_large && self.gathers;
        let gap = if self.note_round() >= STEADY_AFTER { GATHER_FOR } else { GATHER_GAP };
        if self.add(identity, &rows) {
            return Vec::new();
        }
        let moves_max = self.pool.max_connections().saturating_sub(OTHER_CONNECTIONS);
        let finished = self.finish(moves_max.saturating_sub(1)).await;
        let (sender, more) = mpsc::unbounded_channel();
        self.gathering = gathers.then_some((identity, sender));
        let sequences = rows.iter().map(|row| row.seq).collect();
        let pool = self.pool.clone();
        let context = Arc::clone(&self.context);
        let stop = self.stop.clone();
        let task = tokio::spawn(async move {
            let rows = gather(rows, more, gap).await;
            move_rows(&pool, &context, &stop, identity, &rows).await
        });
        self.running.push_back((sequences, task));
        finished
    }

    /// Returns for how long rounds have followed each other.
    fn note_round(&mut self) -> Duration {
        let now = Instant::now();
        if now - self.last_round_at >= GATHER_FOR {
            self.busy_since = now;
        }
        self.last_round_at = now;
        now - self.busy_since
    }

    /// Adds the rows to the last move, if it is still gathering. Returns whether it accepted them.
    fn add(&mut self, identity: StreamIdentity, rows: &[Acknowledged]) -> bool {
        let Some(((stream, more), (sequences, _))) = self.gathering.take().zip(self.running.back_mut()) else {
            return false;
        };
        if stream != identity || more.send(rows.to_vec()).is_err() {
            return false;
        }
        sequences.extend(rows.iter().map(|row| row.seq));
        self.gathering = (sequences.len() < GATHER_MAX).then_some((stream, more));
        true
    }

    /// Waits until at most `most` moves are running; returns those that ended.
    pub(super) async fn finish(&mut self, most: usize) -> Vec<Moved> {
        if self.running.len() > most {
            self.gathering = None;
        }
        let mut finished = Vec::new();
        while self.running.len() > most || self.running.front().is_some_and(|(_, task)| task.is_finished()) {
            let Some((sequences, task)) = self.running.pop_front() else { break };
            let MoveEnd { complete, stayed } = match task.await {
                Ok(ended) => ended,
                Err(error) => {
                    tracing::error!(%error, "a task that moves acknowledged rows ended");
                    MoveEnd::default()
                }
            };
            finished.push(Moved { sequences, complete, stayed });
        }
        finished
    }
}

/// Collects rows until the time is up or the sender is dropped. Every successful send is part of the result.
async fn gather(
    mut rows: Vec<Acknowledged>,
    mut more: mpsc::UnboundedReceiver<Vec<Acknowledged>>,
    gap: Duration,
) -> Vec<Acknowledged> {
    let mut over = std::pin::pin!(tokio::time::sleep(GATHER_FOR));
    loop {
        tokio::select! {
            next = more.recv() => match next {
                Some(next) => rows.extend(next),
                None => return rows,
            },
            () = &mut over, if !more.is_closed() => more.close(),
            () = tokio::time::sleep(gap), if !more.is_closed() => more.close(),
        }
    }
}

async fn move_rows(
    pool: &RelayPool,
    context: &ServiceContext,
    stop: &CancellationToken,
    identity: StreamIdentity,
    rows: &[Acknowledged],
) -> MoveEnd {
    let mut failures = 0;
    loop {
        failpoints::hit("relay.after_ack_before_mark");
        match context.links.bound(move_once(pool, context.instance, identity, rows)).await {
            Ok(ended) => {
                failpoints::hit("relay.after_mark");
                return ended;
            }
            Err(error) => {
                failures += 1;
                tracing::warn!(%error, rows = rows.len(), "acknowledged rows could not be moved");
            }
        }
        tokio::select! {
            () = tokio::time::sleep(jittered(BACKOFF.delay(failures), &*context.clock)) => {}
            () = stop.cancelled() => return MoveEnd::default(),
        }
    }
}

async fn move_once(
    pool: &RelayPool,
    owner: Uuid,
    identity: StreamIdentity,
    rows: &[Acknowledged],
) -> sqlx::Result<MoveEnd> {
    let mut connection = pool.take().await?;
    let moved = match settle::move_sent(&mut *connection, owner, identity, rows).await {
        Err(error) if is_refusal(&error) => {
            tracing::warn!(%error, rows = rows.len(), "the database refuses to move acknowledged rows; they go one by one");
            one_by_one(&mut connection, owner, identity, rows).await?
        }
        moved => moved?,
    };
    let left = (rows.len() as u64).saturating_sub(moved);
    let stayed = if left == 0 { Vec::new() } else { settle::stayed(&mut *connection, owner, identity, rows).await? };
    pool.keep(connection);
    Ok(MoveEnd { complete: stayed.len() as u64 == left, stayed })
}

/// Moves rows individually, so that one refused row does not block the others and the relay. Returns how many moved.
async fn one_by_one(
    connection: &mut PgConnection,
    owner: Uuid,
    identity: StreamIdentity,
    rows: &[Acknowledged],
) -> sqlx::Result<u64> {
    let mut moved = 0;
    for row in rows {
        match settle::move_sent(&mut *connection, owner, identity, std::slice::from_ref(row)).await {
            Err(error) if is_refusal(&error) => {}
            one => moved += one?,
        }
    }
    Ok(moved)
}

/// Whether the database rejected the rows and would do so again, as with a trigger that raises or a foreign key that refers to
/// one.
fn is_refusal(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Database(_)) && !is_outage(error) && !is_conflict(error) && !is_cancelled(error)
}
