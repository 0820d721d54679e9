//! The sentinel: one connection that probes the database every second, to detect when the pool's connections are lost.
//!
//! After a failover, or behind a firewall that has lost its state, connections may stay open and never respond again. The probe
//! waits for no lock and no disk, so a timeout points to the network or the server. Behind a pooler only the sentinel notices a
//! change of server, since the process keeps its connections.
//!
//! Other connections may be lost while the sentinel's works. So when a statement of the relay, or a frequent one of the runtime,
//! is overdue, the sentinel asks the server about it. If the server is not working on it, all connections are replaced.
//!
//! A pooler in transaction mode also delays the probe while all its server connections are in use. Its queue is served in
//! order, so a second connection tells the two cases apart: the first is lost if the second cannot log in, or is answered
//! before it.
//!
//! Behind a busy pooler the process ends no transaction, since others share those backends, and replaces its own connections only
//! after two minutes without any answer. The server ends the sessions of a cut-off replica by TCP keepalive after 14 seconds.
//! Behind a proxy or pooler that keeps them open, each holds its locks for up to 30.
//!
//! Each library watches its own connections. `libraries/silence-cases.json` tests all three, and says why they share no SQL.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, PgConnection, PgPool};
use time::OffsetDateTime;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::errors::is_full;
use super::outage::{ANSWER_WITHIN, ASK, refuse_read_only};
use crate::base::clock::jittered;
use crate::base::config::DatabaseUrl;
use crate::base::context::{GRACE, ServiceContext};
use crate::base::links::SENTINEL_EVERY;
use crate::base::patience;

/// How long an answer may take.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// How long an answer may take in a pooler's queue: twice a handler's longest statement. A pooler whose server connections have all
/// fallen silent looks busy too, and replaces them only when their clients leave.
const QUEUE_MAX: Duration = Duration::from_secs(120);

/// Backends that are remembered: more than a pool has at a time.
const BACKENDS_MAX: usize = 1_024;

/// A server process, by pid and start time. The pid alone could have been reused, or belong to another server.
pub(super) type Backend = (i32, Option<OffsetDateTime>);

/// Examines the connections of one pool.
#[derive(Debug)]
pub(super) struct Examiner {
    pub(super) context: Arc<ServiceContext>,
    /// Whether the process compares its database with the stream.
    pub(super) follows_history: bool,
    /// The backends of the latest connections. A pooler's backends are excluded, because other clients use them too.
    pub(super) backends: Mutex<VecDeque<Backend>>,
}

impl Examiner {
    /// Checks a new connection before its first use, and records its backend.
    pub(super) async fn admit(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        self.examine(connection).await?;
        if let Some(backend) = own_backend(connection).await? {
            let mut backends = self.backends();
            backends.truncate(BACKENDS_MAX - 1);
            backends.push_front(backend);
        }
        Ok(())
    }

    async fn examine(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if !self.follows_history {
            return refuse_read_only(connection).await;
        }
        let select = sqlx::query!(
            r#"select mesh.incarnation() as "incarnation!", current_setting('transaction_read_only') = 'off' as "is_writable!""#
        );
        match select.fetch_one(&mut *connection).await {
            Ok(server) => {
                if !server.is_writable {
                    // The second question tells a standby from a read-only database.
                    refuse_read_only(connection).await?;
                }
                self.context.saw_database(&server.incarnation);
                Ok(())
            }
            // The schema check reports a schema that is missing, outdated or inaccessible.
            Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| is_about_schema(&code)) => {
                refuse_read_only(connection).await
            }
            Err(error) => Err(error),
        }
    }

    fn backends(&self) -> MutexGuard<'_, VecDeque<Backend>> {
        self.backends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `None` behind a pooler, and where the role may not read the server's views.
pub(super) async fn own_backend(connection: &mut PgConnection) -> sqlx::Result<Option<Backend>> {
    // No row behind a pooler. A setting has the source `client` only in a backend that was started for this very connection; a pooler
    // drops it, or applies it with `SET`.
    let select = sqlx::query!(
        r#"
        select pid as "pid!", backend_start from pg_stat_activity
        where pid = pg_backend_pid()
          and (select source from pg_settings where name = 'idle_in_transaction_session_timeout') = 'client'
        "#
    );
    match select.map(|row| (row.pid, row.backend_start)).fetch_optional(connection).await {
        Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| is_about_schema(&code)) => Ok(None),
        found => found,
    }
}

/// Returns those of `backends` that have ended, or have been waiting for their client for `time`. None are returned where the role
/// may not read the server's views.
async fn not_working(connection: &mut PgConnection, backends: &[i32], time: Duration) -> sqlx::Result<Vec<i32>> {
    let select = sqlx::query_scalar!(
        r#"
        select awaited.pid as "pid!"
        from unnest($1::integer[]) as awaited (pid) left join pg_stat_activity as activity on activity.pid = awaited.pid
        where activity.pid is null
           or (wait_event = 'ClientRead' and state_change < clock_timestamp() - make_interval(secs => $2::float8))
        "#,
        backends,
        time.as_secs_f64()
    );
    match select.fetch_all(connection).await {
        Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| is_about_schema(&code)) => Ok(Vec::new()),
        found => found,
    }
}

/// Terminates the backends whose transactions are older than `age`, and counts them. A commit that waits for a standby is spared,
/// because ending that wait would show a commit that the standby lacks.
async fn terminate(connection: &mut PgConnection, backends: &[Backend], age: Duration) -> sqlx::Result<i64> {
    let (pids, starts): (Vec<_>, Vec<_>) = backends.iter().copied().unzip();
    let end = sqlx::query_scalar!(
        r#"
        select count(*) filter (where pg_terminate_backend(pid)) as "ended!"
        from pg_stat_activity
        where (pid, backend_start) in (select * from unnest($1::integer[], $2::timestamptz[]))
          and application_name = current_setting('application_name')
          and xact_start < clock_timestamp() - make_interval(secs => $3::float8)
          and wait_event is distinct from 'SyncRep'
        "#,
        &pids,
        &starts as &[Option<OffsetDateTime>],
        age.as_secs_f64()
    );
    end.fetch_one(connection).await
}

/// Whether a pooler rejected a client for lack of capacity. PgBouncer gives all its errors one code, so the message decides.
fn is_busy(error: &sqlx::Error) -> bool {
    let message = error.as_database_error().map_or("", sqlx::error::DatabaseError::message);
    is_full(error) || ["query_wait_timeout", "no more connections allowed"].iter().any(|words| message.contains(words))
}

fn is_about_schema(code: &str) -> bool {
    code.starts_with("42") || code == "3F000"
}

/// Watches one pool's network path to the database.
pub(crate) struct Sentinel {
    pub(super) pool: PgPool,
    /// The pool's real URL and options, which an outage does not redirect.
    pub(super) address: (DatabaseUrl, Arc<PgConnectOptions>),
    pub(super) examiner: Arc<Examiner>,
    /// Whether this is the pool for requests and deliveries, not the relay's.
    pub(super) is_main: bool,
}

/// Why a connection of the sentinel has ended.
enum Loss {
    Silence,
    Error(sqlx::Error),
    /// The connection was abandoned with the others, or a busy pooler has closed it.
    Replaced,
}

/// What an answered probe has found.
enum Probed {
    Healthy,
    /// Another connection waits for a reply that will never come.
    LostStatement,
}

impl Sentinel {
    /// Watches until `soft`.
    pub(crate) async fn watch(self, soft: CancellationToken) {
        soft.run_until_cancelled(self.follow()).await;
    }

    async fn follow(&self) {
        let context = &self.examiner.context;
        let mut was_silent = false;
        loop {
            let (connection, is_pooled) = self.connect(was_silent).await;
            let loss = self.listen(connection, is_pooled).await;
            was_silent = matches!(loss, Loss::Silence);
            match loss {
                Loss::Replaced => continue,
                Loss::Silence => {
                    tracing::warn!(silence = ?SILENCE_MAX, "the connections to the database have fallen silent; they are replaced");
                    context.links.give_up(Duration::ZERO);
                }
                // A connection that waits for a response sends nothing, so it may never see the same error.
                Loss::Error(error) => {
                    tracing::debug!(%error, "the sentinel has lost its connection; the others are replaced");
                    context.links.give_up(GRACE);
                }
            }
            self.answered(false);
            context.database_suspect.notify_one();
        }
    }

    /// Connects, and also returns whether the peer is a pooler. During an outage the pool's options are redirected, so these
    /// tries do not reach the server.
    async fn connect(&self, ends_silent: bool) -> (PgConnection, bool) {
        let mut failures = 0;
        loop {
            let connected = async {
                let mut connection = self.pool.connect_options().connect().await?;
                self.examiner.examine(&mut connection).await?;
                let is_pooled = own_backend(&mut connection).await?.is_none();
                if ends_silent && !is_pooled {
                    self.end_silent(&mut connection).await;
                }
                Ok::<_, sqlx::Error>((connection, is_pooled))
            };
            if let Ok(Ok(connected)) = timeout(ANSWER_WITHIN, connected).await {
                return connected;
            }
            failures += 1;
            sleep(jittered(ASK.delay(failures), &*self.examiner.context.clock)).await;
        }
    }

    /// Terminates the backends of unresponsive connections. The server never sees them close, so their transactions would hold
    /// locks until they time out, one after the other. The age limit of half the silence excludes transactions on new connections.
    async fn end_silent(&self, connection: &mut PgConnection) {
        let backends = Vec::from(self.examiner.backends().clone());
        match terminate(connection, &backends, SILENCE_MAX / 2).await {
            Ok(sessions) => tracing::info!(sessions, "the transactions of silent connections were ended"),
            Err(error) => tracing::warn!(%error, "the transactions of silent connections end by their time-out"),
        }
    }

    async fn listen(&self, mut connection: PgConnection, is_pooled: bool) -> Loss {
        let links = &self.examiner.context.links;
        let born = Instant::now();
        loop {
            self.answered(true);
            sleep(SENTINEL_EVERY).await;
            if !links.trusts(born.elapsed()) {
                return Loss::Replaced;
            }
            if let Err(loss) = self.ask(&mut connection, is_pooled).await {
                return loss;
            }
        }
    }

    async fn ask(&self, connection: &mut PgConnection, is_pooled: bool) -> Result<(), Loss> {
        let deadline = Instant::now() + QUEUE_MAX;
        let mut probe = pin!(self.probe(connection));
        let answer = match timeout(patience::limit(SILENCE_MAX), &mut probe).await {
            Ok(answer) => answer,
            Err(_) if is_pooled => tokio::select! {
                answer = &mut probe => answer,
                // A probe that was merely queued has its response by then, though it may not have been read yet.
                _ = self.outwait_queue(deadline) => timeout(SENTINEL_EVERY, probe).await.map_err(|_| Loss::Silence)?,
            },
            Err(_) => return Err(Loss::Silence),
        };
        match answer {
            Err(error) if is_pooled && is_busy(&error) => {
                Err(if self.outwait_queue(deadline).await { Loss::Replaced } else { Loss::Silence })
            }
            Err(error) => Err(Loss::Error(error)),
            Ok(Probed::LostStatement) => Err(Loss::Silence),
            Ok(Probed::Healthy) => Ok(()),
        }
    }

    async fn probe(&self, connection: &mut PgConnection) -> sqlx::Result<Probed> {
        self.examiner.examine(connection).await?;
        let overdue = || self.examiner.context.links.watched_for(patience::limit(SILENCE_MAX));
        let backends = overdue();
        if backends.is_empty() {
            return Ok(Probed::Healthy);
        }
        let lost = not_working(connection, &backends, SILENCE_MAX / 2).await?;
        // A process that was suspended has read its replies by now.
        let is_lost = overdue().iter().any(|backend| lost.contains(backend));
        Ok(if is_lost { Probed::LostStatement } else { Probed::Healthy })
    }

    /// Probes on new connections for as long as the pooler is busy. Returns whether one succeeded before `deadline`.
    async fn outwait_queue(&self, deadline: Instant) -> bool {
        let (url, options) = &self.address;
        let asking = async {
            loop {
                let options = url.with_current_files(options);
                let Ok(connected) = timeout(ANSWER_WITHIN, options.connect()).await else { return false };
                let asked = async { self.examiner.examine(&mut connected?).await };
                match timeout(SILENCE_MAX, asked).await {
                    Ok(Ok(())) => return true,
                    Ok(Err(error)) if !is_busy(&error) => return false,
                    _ => tracing::warn!("the pooler has no free connection to the database"),
                }
                sleep(SENTINEL_EVERY).await;
            }
        };
        timeout_at(deadline, asking).await.unwrap_or(false)
    }

    fn answered(&self, was_answered: bool) {
        if self.is_main {
            self.examiner.context.links.answered(was_answered);
        }
    }
}

#[cfg(test)]
mod tests;
