//! One connection that asks the database every second, and so finds out what happens to the others.
//!
//! After a failover, or behind a firewall that has lost its state, connections may stay open and never answer again. The sentinel
//! waits for no lock and no disk, so its silence is that of the network or the server. Behind a pooler it is also the only one that
//! notices another server, since the process keeps its connections.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::{ConnectOptions, PgConnection, PgPool};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::outage::{ANSWER_WITHIN, ASK, refuse_read_only};
use crate::base::clock::jittered;
use crate::base::context::{GRACE, ServiceContext};
use crate::base::links::SENTINEL_EVERY;

/// How long an answer may take.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// Backends that are remembered: more than a pool has at a time.
const BACKENDS_MAX: usize = 1_024;

/// The server does not hear that silent connections were closed. Their transactions would keep their locks until they time out,
/// one after the other. Half of the silence leaves out what began on a new connection.
const END_SILENT: &str = "
    select count(*) filter (where pg_terminate_backend(pid))
    from pg_stat_activity
    where pid = any ($1) and datname = current_database() and application_name = current_setting('application_name')
      and xact_start < clock_timestamp() - make_interval(secs => $2 / 2)";

/// Examines the connections of one pool.
#[derive(Debug)]
pub(super) struct Examiner {
    pub(super) context: Arc<ServiceContext>,
    /// Whether the process compares its database with the stream.
    pub(super) follows_history: bool,
    /// The server's processes of the latest connections.
    pub(super) backends: Mutex<VecDeque<i32>>,
}

impl Examiner {
    /// What is done with a new connection before anybody works on it.
    pub(super) async fn admit(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let backend = self.examine(connection).await?;
        let mut backends = self.backends();
        backends.truncate(BACKENDS_MAX - 1);
        backends.push_front(backend);
        Ok(())
    }

    async fn examine(&self, connection: &mut PgConnection) -> sqlx::Result<i32> {
        let backend = refuse_read_only(connection).await?;
        if !self.follows_history {
            return Ok(backend);
        }
        match sqlx::query_scalar::<_, String>("select mesh.incarnation()").fetch_one(connection).await {
            Ok(incarnation) => self.context.saw_database(&incarnation),
            // A schema that is missing, old or closed to the role is for the check of the schema to name.
            Err(sqlx::Error::Database(error)) if error.code().is_some_and(|code| is_about_schema(&code)) => {}
            Err(error) => return Err(error),
        }
        Ok(backend)
    }

    fn backends(&self) -> MutexGuard<'_, VecDeque<i32>> {
        self.backends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_about_schema(code: &str) -> bool {
    code.starts_with("42") || code == "3F000"
}

/// Watches the way of one pool to the database.
#[derive(Debug)]
pub(crate) struct Sentinel {
    pub(super) pool: PgPool,
    pub(super) examiner: Arc<Examiner>,
    /// Whether that is the way of requests and deliveries, and not the relay's own.
    pub(super) is_main: bool,
}

/// Why a connection of the sentinel has ended.
enum Loss {
    Silence,
    Error(sqlx::Error),
    /// It was given up with the others.
    Replaced,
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
            let connection = self.connect(was_silent).await;
            let loss = self.listen(connection).await;
            was_silent = matches!(loss, Loss::Silence);
            match loss {
                Loss::Replaced => continue,
                Loss::Silence => {
                    tracing::warn!(silence = ?SILENCE_MAX, "the connections to the database have fallen silent; they are replaced");
                    context.links.give_up(Duration::ZERO);
                }
                // Whoever waits for an answer sends nothing, and so may never learn of the same.
                Loss::Error(error) => {
                    tracing::debug!(%error, "the sentinel has lost its connection; the others are replaced");
                    context.links.give_up(GRACE);
                }
            }
            self.answered(false);
            context.database_doubted.notify_one();
        }
    }

    /// During an outage the pool's options lead nowhere, so these tries do not reach the server.
    async fn connect(&self, ends_silent: bool) -> PgConnection {
        let mut failures = 0;
        loop {
            let connected = async {
                let mut connection = self.pool.connect_options().connect().await?;
                self.examiner.examine(&mut connection).await?;
                if ends_silent {
                    self.end_silent(&mut connection).await;
                }
                Ok::<_, sqlx::Error>(connection)
            };
            if let Ok(Ok(connection)) = timeout(ANSWER_WITHIN, connected).await {
                return connection;
            }
            failures += 1;
            sleep(jittered(ASK.delay(failures), &*self.examiner.context.clock)).await;
        }
    }

    async fn end_silent(&self, connection: &mut PgConnection) {
        let backends: Vec<i32> = self.examiner.backends().iter().copied().collect();
        let end = sqlx::query_scalar::<_, i64>(END_SILENT).bind(backends).bind(SILENCE_MAX.as_secs_f64());
        match end.fetch_one(connection).await {
            Ok(sessions) => tracing::info!(sessions, "the transactions of silent connections were ended"),
            Err(error) => tracing::warn!(%error, "the transactions of silent connections end by their time-out"),
        }
    }

    async fn listen(&self, mut connection: PgConnection) -> Loss {
        let (links, born) = (&self.examiner.context.links, Instant::now());
        loop {
            self.answered(true);
            sleep(SENTINEL_EVERY).await;
            if !links.trusts(born.elapsed()) {
                return Loss::Replaced;
            }
            match timeout(SILENCE_MAX, self.examiner.examine(&mut connection)).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Loss::Error(error),
                Err(_) => return Loss::Silence,
            }
        }
    }

    fn answered(&self, was_answered: bool) {
        if self.is_main {
            self.examiner.context.links.answered(was_answered);
        }
    }
}
