//! Holds a transaction of a service inside the database, so that it works for a program in any language.
//!
//! Every transaction counts the points that it passes, and takes a shared lock for each. It waits at the one whose lock is ours.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::future::{MaybeDone, maybe_done};
use replay::protocol::{Reply, Request};
use sandbox::stepped::SteppedMesh;
use sqlx::{Connection, PgConnection};
use tokio::time::Instant;

/// The first half of the key of our advisory locks.
const LOCKS: i32 = 0x6d65_7368;
/// The points of one transaction at which it can be held.
pub(super) const POINTS_MAX: i32 = 24;
/// How long the second step may neither end nor wait in the database. It then waits in its program, for the first.
const BEGINS_WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);

/// A point lies before each statement that reads one of the service's tables, for which a policy is the only hook, and before
/// each row that is written. The deferred trigger runs at the commit.
const INSTALL: &str = r"
    create sequence mesh.points;
    create sequence mesh.commits;
    create function mesh.pass(is_commit boolean) returns boolean language plpgsql security definer as $$
    declare point bigint;
    begin
        if not current_setting('transaction_read_only')::boolean then
            point = case when is_commit then -nextval('mesh.commits') else nextval('mesh.points') end;
            if point between -1 and 99 then perform pg_advisory_xact_lock_shared(x'6d657368'::int, point::int); end if;
        end if;
        return true;
    end $$;
    create function mesh.pass_row() returns trigger language plpgsql security definer as $$
    begin
        perform mesh.pass(tg_when = 'AFTER');
        if tg_op = 'DELETE' then return old; end if;
        return new;
    end $$;
    do $$
    declare t record;
    begin
        for t in select c.oid::regclass as name, relrowsecurity from pg_class c join pg_namespace n on n.oid = relnamespace
                 where relkind in ('r', 'p') and not relispartition
                   and nspname not in ('mesh', 'information_schema') and nspname not like 'pg\_%'
        loop
            execute format('create trigger mesh_row before insert or update or delete on %1$s
                                for each row execute function mesh.pass_row();
                            create constraint trigger mesh_commit after insert or update or delete on %1$s
                                deferrable initially deferred for each row execute function mesh.pass_row();
                            create policy mesh_read on %1$s as %2$s using ((select mesh.pass(false))) with check (true)',
                           t.name, case when t.relrowsecurity then 'restrictive' else 'permissive' end);
            if not t.relrowsecurity then
                execute format('alter table %s enable row level security, force row level security', t.name);
            end if;
        end loop;
    end $$";

const CLOSE: &str =
    "select setval('mesh.points', 1, false), setval('mesh.commits', 1, false), pg_advisory_xact_lock($1, $2)";

/// How many sessions wait for a lock, and whether two wait for each other.
const WAITING: &str = "
    with waiting as (select distinct pid, pg_blocking_pids(pid) as blockers from pg_locks where not granted)
    select (select count(*) from waiting),
           exists (select from waiting a, waiting b where a.pid = any (b.blockers) and b.pid = any (a.blockers))";

/// The place at which the first transaction is held.
#[derive(Debug, Clone, Copy)]
pub(super) enum Point {
    Commit,
    /// Before its read or write of this number, from 1.
    Access(i32),
}

/// The progress of the second step while the first was held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meanwhile {
    /// The first ended without getting to the point.
    NotHeld,
    Ended,
    Waited,
    /// It waited for the first, which then waited for it.
    Deadlocked,
    /// It did not get to the database.
    Nothing,
}

pub(super) async fn install(connection: &mut PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql(INSTALL).execute(connection).await.map(drop)
}

/// Holds the first request at a point, runs the second until it ends or waits for a lock, and lets both go on.
pub(super) async fn overlap(
    (mesh, service): (&SteppedMesh, &str),
    connection: &mut PgConnection,
    requests: [Request; 2],
    point: Point,
) -> anyhow::Result<(Meanwhile, [Reply; 2])> {
    let [first, second] = requests.map(|request| maybe_done(mesh.send(service, request)));
    let (mut first, mut second) = (pin!(first), pin!(second));
    let mut gate = connection.begin().await?;
    let lock = match point {
        Point::Commit => -1,
        Point::Access(number) => number,
    };
    sqlx::query(CLOSE).bind(LOCKS).bind(lock).execute(&mut *gate).await?;
    let mut meanwhile = match run(first.as_mut(), &mut gate, 1, Duration::MAX).await? {
        Meanwhile::Ended => Meanwhile::NotHeld,
        _ => run(second.as_mut(), &mut gate, 2, BEGINS_WITHIN).await?,
    };
    gate.rollback().await?;
    for step in [first.as_mut(), second.as_mut()] {
        if ends_after_deadlock(step, connection).await? {
            meanwhile = Meanwhile::Deadlocked;
        }
    }
    let [first, second] = [first, second].map(|step| step.take_output().unwrap_or(Ok(Reply::Unknown)));
    Ok((meanwhile, [first?, second?]))
}

/// Lets a step run until it ends, or until this many sessions wait.
async fn run<F: Future>(
    mut step: Pin<&mut MaybeDone<F>>,
    connection: &mut PgConnection,
    sessions: i64,
    within: Duration,
) -> sqlx::Result<Meanwhile> {
    let begun = Instant::now();
    while tokio::time::timeout(POLL.max(begun.elapsed() / 4).min(50 * POLL), step.as_mut()).await.is_err() {
        if waiting(connection).await?.0 >= sessions {
            return Ok(Meanwhile::Waited);
        } else if begun.elapsed() > within {
            return Ok(Meanwhile::Nothing);
        }
    }
    Ok(Meanwhile::Ended)
}

/// Lets a step run to its end. PostgreSQL ends a deadlock after a second, and a program may hide that by trying again.
async fn ends_after_deadlock<F: Future>(
    mut step: Pin<&mut MaybeDone<F>>,
    connection: &mut PgConnection,
) -> sqlx::Result<bool> {
    let mut has_deadlocked = false;
    while tokio::time::timeout(20 * POLL, step.as_mut()).await.is_err() {
        has_deadlocked |= waiting(connection).await?.1;
    }
    Ok(has_deadlocked)
}

async fn waiting(connection: &mut PgConnection) -> sqlx::Result<(i64, bool)> {
    sqlx::query_as(WAITING).fetch_one(connection).await
}
