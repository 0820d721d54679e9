//! Where transactions come from, and the statements that begin them.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::{Instant, timeout};

use crate::base::context::ServiceContext;
use crate::base::history::Standing;
use crate::base::metrics;
use crate::outbox::handover::Handover;
use crate::postgres::sessions::{Begin, Session, Sessions};

/// The inbox and the outbox rest on row locks and fresh reads. Under a stricter default of the database, transactions about
/// unrelated keys would fail each other.
macro_rules! begin_read_committed {
    () => {
        "begin isolation level read committed"
    };
}

/// Begins a transaction, whatever the default of the database is.
pub(crate) const BEGIN: &str = begin_read_committed!();

/// Gives the statements of a delivery a limit, unless the role has one. Only the server can end a statement: one without an end
/// would keep its claim for good, and each further attempt would wait for that with another connection, until none is left.
///
/// A minute is the grace of an execution that took too long. Set for the transaction, it also passes a pooler.
macro_rules! begin_limited {
    ($settings:literal) => {
        Begin {
            general: concat!(
                begin_read_committed!(),
                $settings,
                "; select set_config('statement_timeout', '60s', true) where current_setting('statement_timeout') = '0'"
            ),
            without_timeout: concat!(begin_read_committed!(), $settings, "; set local statement_timeout = '60s'"),
        }
    };
}

pub(super) const ROOT: Begin = Begin { general: BEGIN, without_timeout: BEGIN };

pub(super) const REACTION: Begin = begin_limited!("");

/// Two shared transactions that lock the same rows in different orders would wait for the deadlock detector, with all that they
/// hold. A part that gives up on a lock runs alone instead, and then waits as long as it takes.
pub(super) const SHARED: Begin = begin_limited!("; set local lock_timeout = '100ms'");

/// How long a request waits for the comparison of a restarted database with the stream.
const VERDICT_WITHIN: Duration = Duration::from_secs(5);

/// Who works on a database, which decides whether it has to be verified first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Worker {
    /// Deliveries and timers.
    Runtime,
    Requests,
    Recovery,
}

/// A service's database, with the shortcuts that a running process has.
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

    /// Begins a transaction, unless the database may have gone back in time. That shows with the connection, so it is asked after.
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

    /// Waits for a transaction and measures the wait, most of all one that was in vain: nothing else shows that the connections
    /// are used up.
    async fn begin_measured(&self, begin: Begin) -> sqlx::Result<Session> {
        let since = Instant::now();
        let begun = self.sessions.begin(begin).await;
        metrics::pool_wait(since.elapsed());
        begun
    }
}

impl From<PgPool> for Database {
    /// Without the shortcuts.
    fn from(pool: PgPool) -> Self {
        Self { sessions: Sessions::of(pool), handover: Handover::default(), worker: Worker::Runtime }
    }
}

/// Fails while requests are not admitted. A restart of the database is soon found harmless, so that is waited for.
pub(crate) async fn admit_request(context: &ServiceContext) -> sqlx::Result<()> {
    let mut standing = context.history.standing();
    if standing == Standing::Unverified {
        let verdict = context.history.until(|standing| standing != Standing::Unverified);
        standing = timeout(VERDICT_WITHIN, verdict).await.unwrap_or(standing);
    }
    if standing.admits_requests() { Ok(()) } else { Err(standing.refusal()) }
}
