//! Begins transactions with the right isolation level and timeouts, once the database is verified.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::{Instant, timeout};

use crate::base::context::ServiceContext;
use crate::base::history::Standing;
use crate::base::isolation::Isolation;
use crate::base::lock_waits::LockWait;
use crate::base::metrics;
use crate::base::patience;
use crate::outbox::handover::Handover;
use crate::postgres::sessions::{Begin, Session, Sessions};

/// Begins a transaction of the runtime's own, whatever the database's default is. Those rely on row locks and fresh reads.
pub(crate) const BEGIN: &str = "begin isolation level read committed";

pub(super) const UPKEEP: Begin = Begin::always(BEGIN);

/// Sets a statement timeout for a delivery, unless the role has one. Only the server can end a statement. A statement that
/// never ends would hold its inbox claim forever, and each retry would wait for it on another connection until the pool is
/// exhausted.
///
/// One minute matches the grace period of a timed-out execution. The setting is transaction-local, so it works through a pooler.
macro_rules! begin_limited {
    ($begin:literal) => {
        Begin {
            general: concat!(
                $begin,
                "; select set_config('statement_timeout', '60s', true) where current_setting('statement_timeout') = '0'"
            ),
            without_timeout: concat!($begin, "; set local statement_timeout = '60s'"),
        }
    };
}

/// Sets a short lock timeout: two shared transactions that lock the same rows in different orders would otherwise hold all
/// their locks until the deadlock detector runs. A handler that times out is rerun alone, without this limit.
///
/// No constraint is deferred, or a later handler could repair the violation of an earlier one. A handler that needs the deferral
/// fails here, and is rerun alone too.
pub(super) const SHARED: Begin = begin_limited!(
    "begin isolation level read committed; set local lock_timeout = '100ms'; set constraints all immediate"
);

/// The statements that begin a transaction for one handler.
pub(super) struct Alone {
    pub(super) root: Begin,
    pub(super) reaction: Begin,
    usual_request: Begin,
    brief_request: Begin,
}

impl Alone {
    /// Begins at the isolation level that the application has chosen.
    pub(super) fn of(context: &ServiceContext) -> Self {
        macro_rules! alone {
            ($begin:literal) => {
                Self {
                    root: Begin::always($begin),
                    reaction: begin_limited!($begin),
                    usual_request: Begin::always(concat!($begin, "; set local lock_timeout = '2s'")),
                    brief_request: Begin::always(concat!($begin, "; set local lock_timeout = '100ms'")),
                }
            };
        }
        match context.isolation.get() {
            None => alone!("begin"),
            Some(Isolation::ReadCommitted) => alone!("begin isolation level read committed"),
            Some(Isolation::RepeatableRead) => alone!("begin isolation level repeatable read"),
            Some(Isolation::Serializable) => alone!("begin isolation level serializable"),
        }
    }

    pub(super) fn request(&self, lock_wait: LockWait) -> Begin {
        match lock_wait {
            LockWait::Usual if patience::is_patient() => self.root,
            LockWait::Usual => self.usual_request,
            LockWait::Brief => self.brief_request,
        }
    }
}

/// How long a request waits for the comparison of a restarted database with the stream.
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The kind of work that uses the database, which decides whether the database must be verified first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Worker {
    /// Deliveries and timers.
    Runtime,
    Requests,
    Recovery,
}

/// A service's database, with the session cache and the relay handover of a running process.
#[derive(Debug, Clone)]
pub(crate) struct Database {
    pub(crate) sessions: Sessions,
    pub(crate) handover: Handover,
    pub(crate) worker: Worker,
}

impl Database {
    pub(crate) fn pool(&self) -> &PgPool {
        self.sessions.pool()
    }

    /// Begins a transaction, unless the database may have been rolled back. Connecting reveals that, so the check follows
    /// `BEGIN`.
    pub(super) async fn begin(&self, begin: Begin, context: &ServiceContext) -> sqlx::Result<Session> {
        loop {
            let session = self.begin_measured(begin).await?;
            let standing = context.history.standing();
            let is_admitted = match self.worker {
                Worker::Runtime => standing == Standing::Verified,
                Worker::Requests => standing.admits_requests(),
                Worker::Recovery => true,
            };
            if is_admitted {
                return Ok(session);
            }
            session.rollback().await?;
            if self.worker == Worker::Runtime {
                return Err(standing.refusal());
            }
            admit_request(context).await?;
        }
    }

    /// Begins a transaction and records the wait, even if it fails: no other metric shows that the pool is exhausted.
    async fn begin_measured(&self, begin: Begin) -> sqlx::Result<Session> {
        let since = Instant::now();
        let begun = self.sessions.begin(begin).await;
        metrics::pool_wait(since.elapsed());
        begun
    }
}

impl From<PgPool> for Database {
    /// Wraps a plain pool, without a running relay to hand events over to.
    fn from(pool: PgPool) -> Self {
        Self { sessions: Sessions::of(pool), handover: Handover::default(), worker: Worker::Runtime }
    }
}

/// Fails while requests are not admitted. Waits briefly for verification, which is quick after a plain database restart.
pub(crate) async fn admit_request(context: &ServiceContext) -> sqlx::Result<()> {
    let mut standing = context.history.standing();
    if standing == Standing::Unverified {
        let verdict = context.history.until(|standing| standing != Standing::Unverified);
        standing = timeout(patience::limit(VERIFICATION_TIMEOUT), verdict).await.unwrap_or(standing);
    }
    if standing.admits_requests() { Ok(()) } else { Err(standing.refusal()) }
}
