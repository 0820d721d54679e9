//! Holds a transaction of a service inside the database, so that it works for a program in any language.
//!
//! `gate/install.sql` puts a hook before each statement that reads one of the service's tables, after each row that is written, and
//! before the commit. The hooks count down, and the one that reaches zero waits for an advisory lock that the gate holds.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::future::{MaybeDone, join, maybe_done};
use sqlx::{Connection, PgConnection};
use tokio::time::Instant;

/// How long the second step may neither end nor wait in the database. It then waits in its program, for the first.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(50);
/// Most steps end sooner than this once the gate is open, and then cost no query.
const DEADLOCK_POLL: Duration = Duration::from_millis(20);

const INSTALL: &str = include_str!("gate/install.sql");

/// The hook before a statement runs in the planner, so a statement with parameters must be planned at each execution.
const PLAN_EVERY_EXECUTION: &str = "alter system set plan_cache_mode = force_custom_plan";

/// A statement without parameters keeps its plan all the same. Any change to a schema makes every session discard its plans.
const DISCARD_PLANS: &str = "create schema mesh_gate; drop schema mesh_gate";

/// Starts the countdowns, and takes the lock for which the hooks wait.
const CLOSE: &str = "
    select setval('mesh.gate_accesses', $1), setval('mesh.gate_commits', $2), pg_advisory_xact_lock(x'6d657368'::int, 0)";

const STOP_COUNTDOWNS: &str = "select setval('mesh.gate_accesses', 0), setval('mesh.gate_commits', 0)";

/// Whether a session waits at the gate.
const FIRST_IS_HELD: &str =
    "select exists (select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid)))";

/// Whether a session waits for the one at the gate.
const SECOND_WAITS: &str = "
    with waiting as (select distinct pid, pg_blocking_pids(pid) as blockers from pg_locks where not granted)
    select exists (select from waiting held, waiting other
                   where pg_backend_pid() = any (held.blockers) and held.pid = any (other.blockers))";

/// Cancels the statement of one of two sessions that wait for each other. Returns a row if there was one.
const BREAK_DEADLOCK: &str = "
    with waiting as (select distinct pid, pg_blocking_pids(pid) as blockers from pg_locks where not granted)
    select pg_cancel_backend(pid)
    from (select a.pid from waiting a, waiting b where a.pid = any (b.blockers) and b.pid = any (a.blockers) limit 1) as victim";

/// The place at which the first transaction is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Point {
    Commit,
    /// The hook of this number, from 1, among those before a statement and after a row.
    Access(u32),
}

/// The progress of the second step while the first was held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meanwhile {
    Ended,
    /// It waited for a lock of the first.
    Waited,
    /// It waited for the first, which then waited for it.
    Deadlocked,
    /// It did not get to the database.
    DidNotBegin,
}

/// Two steps that have run at the same time.
pub(super) struct Overlap<T> {
    pub(super) meanwhile: Meanwhile,
    /// Of the first step and of the second.
    pub(super) outputs: [T; 2],
}

/// Adds the hooks to a database. This also changes a setting of its server, which must be a private one.
pub(super) async fn install(connection: &mut PgConnection) -> sqlx::Result<()> {
    // `alter system` cannot share a transaction with another statement.
    for sql in [PLAN_EVERY_EXECUTION, "select pg_reload_conf()", INSTALL] {
        sqlx::raw_sql(sql).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Holds the first step at a point, runs the second until it ends or waits for a lock, and lets both go on.
///
/// Returns None if the first step ends without getting to the point. The second has not run then.
pub(super) async fn overlap<T>(
    connection: &mut PgConnection,
    point: Point,
    first: impl Future<Output = T>,
    second: impl Future<Output = T>,
) -> sqlx::Result<Option<Overlap<T>>> {
    let mut first = pin!(maybe_done(first));
    let mut second = pin!(maybe_done(second));
    let mut accesses = 0;
    if let Point::Access(number) = point {
        accesses = i64::from(number);
        sqlx::raw_sql(DISCARD_PLANS).execute(&mut *connection).await?;
    }
    let commits = i64::from(point == Point::Commit);

    let mut gate = connection.begin().await?;
    sqlx::query(CLOSE).bind(accesses).bind(commits).execute(&mut *gate).await?;
    if run_until(first.as_mut(), &mut gate, FIRST_IS_HELD, Duration::MAX).await? == Meanwhile::Ended {
        sqlx::query(STOP_COUNTDOWNS).execute(&mut *gate).await?;
        gate.rollback().await?;
        return Ok(None);
    }
    let mut meanwhile = run_until(second.as_mut(), &mut gate, SECOND_WAITS, BEGINS_WITHIN).await?;
    gate.rollback().await?;

    if finish_and_detect_deadlock(join(first.as_mut(), second.as_mut()), connection).await? {
        meanwhile = Meanwhile::Deadlocked;
    }
    let outputs = first.take_output().zip(second.take_output());
    Ok(outputs.map(|(first, second)| Overlap { meanwhile, outputs: [first, second] }))
}

/// Lets a step run until it ends, or until the query `is_waiting` returns true.
async fn run_until<F: Future>(
    mut step: Pin<&mut MaybeDone<F>>,
    connection: &mut PgConnection,
    is_waiting: &'static str,
    patience: Duration,
) -> sqlx::Result<Meanwhile> {
    let begun = Instant::now();
    loop {
        // The queries compete with the step for the processor, so a slow step gets fewer of them.
        let pause = (begun.elapsed() / 4).clamp(POLL_MIN, POLL_MAX);
        if tokio::time::timeout(pause, step.as_mut()).await.is_ok() {
            return Ok(Meanwhile::Ended);
        }
        if sqlx::query_scalar::<_, bool>(is_waiting).fetch_one(&mut *connection).await? {
            return Ok(Meanwhile::Waited);
        }
        if begun.elapsed() > patience {
            return Ok(Meanwhile::DidNotBegin);
        }
    }
}

/// Lets the steps run to their end, and returns whether they deadlocked on the way.
///
/// PostgreSQL would take a second to end a deadlock, and a program may hide the error by trying again. So this watches the locks.
async fn finish_and_detect_deadlock(steps: impl Future, connection: &mut PgConnection) -> sqlx::Result<bool> {
    let mut steps = pin!(steps);
    let mut has_deadlocked = false;
    while tokio::time::timeout(DEADLOCK_POLL, steps.as_mut()).await.is_err() {
        has_deadlocked |= sqlx::query(BREAK_DEADLOCK).fetch_optional(&mut *connection).await?.is_some();
    }
    Ok(has_deadlocked)
}

#[cfg(test)]
mod tests;
