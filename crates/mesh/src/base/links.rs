//! Ends waits on database connections that have fallen silent.
//!
//! A statement may rightly take long, so no wait has a time limit of its own. Each belongs to a generation of connections
//! instead. When the sentinel finds that generation lost, its waits fail and the pools close its connections.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Between the questions of the sentinel.
pub(crate) const SENTINEL_EVERY: Duration = Duration::from_secs(1);

/// A wait that is ended may have just got a new connection, and leaves it in a transaction. So these are closed as well.
const BORN_WHILE_ENDING: Duration = Duration::from_millis(100);

/// The database connections of one process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Links(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    current: Mutex<Current>,
    is_away: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Current {
    generation: u64,
    /// Every wait of the generation holds a reference.
    ended: Arc<CancellationToken>,
    trusted_from: Option<Instant>,
    /// When the sentinel was last answered; none while it has no connection.
    answered_at: Option<Instant>,
}

impl Links {
    /// Runs `wait`, and fails with an outage if the connections that exist now are given up before it ends.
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
                () = ended.cancelled() => {
                    let why = io::Error::new(io::ErrorKind::TimedOut, "the connection has fallen silent");
                    Err(sqlx::Error::Io(why).into())
                }
                outcome = wait => outcome,
            }
        }
    }

    /// Begins a new generation. Waits of the old one may go on for `grace`: most of them fail by themselves.
    pub(crate) fn give_up(&self, grace: Duration) {
        let ended = {
            let mut current = self.lock();
            current.generation += 1;
            current.trusted_from = current.trusted_from.max(Some(Instant::now()));
            std::mem::take(&mut current.ended)
        };
        let links = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(grace).await;
            if Arc::strong_count(&ended) > 1 {
                links.lock().trusted_from = Some(Instant::now() + BORN_WHILE_ENDING);
                ended.cancel();
            }
        });
    }

    /// Grows whenever connections are given up.
    pub(crate) fn generation(&self) -> u64 {
        self.lock().generation
    }

    /// Whether a connection of this age may still be used.
    pub(crate) fn trusts(&self, age: Duration) -> bool {
        self.lock().trusted_from.is_none_or(|from| from + age <= Instant::now())
    }

    /// Records whether the sentinel's last question was answered.
    pub(crate) fn answered(&self, was_answered: bool) {
        self.lock().answered_at = was_answered.then(Instant::now);
    }

    /// Whether the sentinel was answered within this time.
    pub(crate) fn has_answered_within(&self, time: Duration) -> bool {
        self.lock().answered_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Records whether neither old nor new connections reach the database.
    pub(crate) fn set_away(&self, is_away: bool) {
        self.0.is_away.send_if_modified(|known| std::mem::replace(known, is_away) != is_away);
    }

    pub(crate) fn is_away(&self) -> bool {
        *self.0.is_away.borrow()
    }

    /// Waits until the database is not away.
    pub(crate) async fn back(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.is_away.subscribe().wait_for(|is_away| !is_away).await;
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
    async fn giving_up_ends_the_waits_from_before_and_no_later_one() {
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
}
