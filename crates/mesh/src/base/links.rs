//! Cancels operations on database connections that have stopped responding.
//!
//! A statement may legitimately take long, so operations have no timeout of their own. Instead, each belongs to a generation of
//! connections. When the sentinel finds a generation lost, its operations fail and the pools close its connections.
//!
//! A firewall may also forget only the idle connections, which the sentinel's never is. Their first use reveals that. For a busy
//! connection, the sentinel asks the server whether it is still working on a [watched](Links::watch) statement.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::patience;

/// The interval between the sentinel's probes.
pub(crate) const SENTINEL_EVERY: Duration = Duration::from_secs(1);

/// Connections opened this soon after a cancellation are closed too: a cancelled operation may have just acquired one and left
/// it in a transaction.
const CANCELLATION_MARGIN: Duration = Duration::from_millis(100);

/// How long a connection that has been idle may take to answer, while the sentinel gets its answers.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The database connections of one process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Links(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    current: Mutex<Current>,
    is_unavailable: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Current {
    generation: u64,
    /// Every operation of this generation holds a reference.
    ended: Arc<CancellationToken>,
    trusted_from: Option<Instant>,
    /// When a sentinel probe last succeeded; `None` while the sentinel has no connection.
    answered_at: Option<Instant>,
    /// The backends of this generation whose replies are awaited, and since when.
    watched: BTreeSet<(i32, Instant)>,
}

/// The sentinel watches a backend until this is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    links: Links,
    entry: (i32, Instant),
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.links.lock().watched.remove(&self.entry);
    }
}

impl Current {
    /// Stops trusting the connections that exist now.
    fn distrust(&mut self) {
        self.trusted_from = self.trusted_from.max(Some(Instant::now()));
    }
}

fn silence() -> sqlx::Error {
    sqlx::Error::Io(io::Error::new(io::ErrorKind::TimedOut, "the connection has fallen silent"))
}

impl Links {
    /// Runs `wait`, and fails with an outage if the current connections are abandoned before it ends.
    ///
    /// This is the one way to cancel a transaction, because its connection is never used again.
    pub(crate) fn bound<T, E, F>(&self, wait: F) -> impl Future<Output = Result<T, E>> + use<T, E, F>
    where
        E: From<sqlx::Error>,
        F: Future<Output = Result<T, E>>,
    {
        let ended = Arc::clone(&self.lock().ended);
        // On the heap, so that callers do not hold a large future twice.
        let wait = Box::pin(wait);
        async move {
            tokio::select! {
                biased;
                () = ended.cancelled() => Err(silence().into()),
                outcome = wait => outcome,
            }
        }
    }

    /// Runs the first statement on a connection that has been idle, which must be one that waits for no lock. It fails if the
    /// database answers the sentinel but not this statement. While the sentinel waits too, a pooler may merely be busy.
    ///
    /// Connections are forgotten together, and each would stall its next user. So after that failure, all are replaced when they
    /// are next used. Unlike [`Links::give_up`], this cancels no other operation.
    pub(crate) fn unless_forgotten<T, F>(&self, first: F) -> impl Future<Output = sqlx::Result<T>> + use<T, F>
    where
        F: Future<Output = sqlx::Result<T>>,
    {
        let links = self.clone();
        async move {
            let overdue = async {
                tokio::time::sleep(patience::limit(FIRST_ANSWER_WITHIN)).await;
                while !links.has_recent_answer() {
                    tokio::time::sleep(SENTINEL_EVERY).await;
                }
                tracing::info!("an idle connection to the database does not answer; the connections are replaced");
                links.lock().distrust();
            };
            tokio::select! {
                biased;
                answer = first => answer,
                () = overdue => Err(silence()),
            }
        }
    }

    /// Tells the sentinel that the caller waits for the backend with this process id, and for nothing else.
    pub(crate) fn watch(&self, backend: i32) -> Watch {
        let entry = (backend, Instant::now());
        self.lock().watched.insert(entry);
        Watch { links: self.clone(), entry }
    }

    /// The backends that have been watched for at least `time`.
    pub(crate) fn watched_for(&self, time: Duration) -> Vec<i32> {
        self.lock().watched.iter().filter(|(_, since)| since.elapsed() >= time).map(|(backend, _)| *backend).collect()
    }

    /// Abandons the current connections. Their operations are cancelled only after `grace`, since most fail on their own.
    pub(crate) fn give_up(&self, grace: Duration) {
        let ended = {
            let mut current = self.lock();
            current.generation += 1;
            current.watched.clear();
            current.distrust();
            std::mem::take(&mut current.ended)
        };
        let links = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(grace).await;
            if Arc::strong_count(&ended) > 1 {
                links.lock().trusted_from = Some(Instant::now() + CANCELLATION_MARGIN);
                ended.cancel();
            }
        });
    }

    /// Increases whenever connections are abandoned.
    pub(crate) fn generation(&self) -> u64 {
        self.lock().generation
    }

    /// Whether a connection of this age may still be used.
    pub(crate) fn trusts(&self, age: Duration) -> bool {
        self.lock().trusted_from.is_none_or(|from| from + age <= Instant::now())
    }

    /// Records whether the sentinel's last probe succeeded.
    pub(crate) fn answered(&self, was_answered: bool) {
        self.lock().answered_at = was_answered.then(Instant::now);
    }

    /// Whether a sentinel probe succeeded within `time`.
    pub(crate) fn has_answered_within(&self, time: Duration) -> bool {
        self.lock().answered_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Whether the sentinel's latest probe has succeeded, and the next is not overdue.
    pub(crate) fn has_recent_answer(&self) -> bool {
        self.has_answered_within(SENTINEL_EVERY.mul_f32(1.25))
    }

    /// Records whether neither old nor new connections reach the database.
    pub(crate) fn set_unavailable(&self, is_unavailable: bool) {
        self.0.is_unavailable.send_if_modified(|known| std::mem::replace(known, is_unavailable) != is_unavailable);
    }

    pub(crate) fn is_unavailable(&self) -> bool {
        *self.0.is_unavailable.borrow()
    }

    /// Waits until the database is reachable.
    pub(crate) async fn back(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.is_unavailable.subscribe().wait_for(|is_unavailable| !is_unavailable).await;
    }

    fn lock(&self) -> MutexGuard<'_, Current> {
        self.0.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn abandoning_connections_cancels_only_earlier_operations() {
        let links = Links::default();
        let (answer, answered) = tokio::sync::oneshot::channel();
        let old = links.bound(pending::<sqlx::Result<()>>());
        assert!(links.trusts(Duration::from_secs(60)));
        links.give_up(Duration::ZERO);
        let new = links.bound(async { Ok::<_, sqlx::Error>(answered.await.is_ok()) });
        assert!(matches!(old.await, Err(sqlx::Error::Io(_))));
        assert!(!links.trusts(Duration::from_secs(60)));
        answer.send(()).unwrap();
        assert!(new.await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_counts_as_forgotten_only_while_the_sentinel_gets_answers() {
        let links = Links::default();
        let mut first = Box::pin(links.unless_forgotten(pending::<sqlx::Result<()>>()));
        let long = 2 * patience::limit(FIRST_ANSWER_WITHIN);
        assert!(tokio::time::timeout(long, &mut first).await.is_err(), "a pooler may be busy");
        assert!(links.trusts(long));
        links.answered(true);
        assert!(matches!(first.await, Err(sqlx::Error::Io(_))));
        assert!(!links.trusts(long));
        assert_eq!(links.generation(), 0, "no operation is cancelled");
    }
}
