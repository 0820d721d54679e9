//! The process lifecycle: running tasks, shutdown and readiness.
//!
//! The first signal starts a *soft* shutdown: readiness goes off, nothing new is claimed, fetched or accepted, and in-flight
//! work finishes. A SIGINT after that, or the end of the drain time, is *hard*: the process exits at once. Both are safe, since
//! nothing is acknowledged before it is committed; a soft shutdown only wastes less work.

mod readiness;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use readiness::{Check, Readiness};

/// The tokens, tasks and readiness of one process. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lifecycle {
    soft: CancellationToken,
    hard: CancellationToken,
    tracker: TaskTracker,
    names: Arc<Names>,
    readiness: Readiness,
    failed: Arc<OnceLock<&'static str>>,
}

/// How many tasks of each name are running.
#[derive(Debug, Default)]
struct Names(Mutex<BTreeMap<&'static str, usize>>);

/// The tasks that were still running when the drain ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) struct Unfinished {
    /// Named tasks and how many of each.
    pub(crate) named: BTreeMap<&'static str, usize>,
    /// All tracked tasks, with those that have no name.
    pub(crate) total: usize,
}

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Cancelled when no new work may be taken.
    pub(crate) fn soft(&self) -> &CancellationToken {
        &self.soft
    }

    /// Cancelled when the process exits without waiting for running tasks.
    pub(crate) fn hard(&self) -> &CancellationToken {
        &self.hard
    }

    /// The tasks that a drain waits for.
    pub(crate) fn tracker(&self) -> &TaskTracker {
        &self.tracker
    }

    /// Whether and why this process may receive traffic.
    pub(crate) fn readiness(&self) -> &Readiness {
        &self.readiness
    }

    /// Runs a task that a drain waits for and names if it does not end.
    pub(crate) fn spawn<F>(&self, name: &'static str, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let running = Running::enter(&self.names, name);
        self.tracker.spawn(async move {
            let _running = running;
            task.await
        })
    }

    /// Like [`Lifecycle::spawn`], for a task that runs as long as the process. If the task panics or returns before shutdown,
    /// the process stops with a failure, so that its supervisor restarts it.
    pub(crate) fn spawn_essential<F>(&self, name: &'static str, task: F)
    where
        F: Future<Output: Send> + Send + 'static,
    {
        // Boxed, because tokio compiles its task machinery anew for each type of future.
        self.supervise(name, task.map(drop).boxed());
    }

    fn supervise(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let running = self.spawn(name, task);
        let lifecycle = self.clone();
        tokio::spawn(async move {
            let ended = running.await;
            if lifecycle.soft.is_cancelled() && ended.is_ok() {
                return;
            }
            tracing::error!(task = name, panicked = ended.is_err(), "an essential task ended unexpectedly");
            // Only the first failed task is reported.
            let _ = lifecycle.failed.set(name);
            lifecycle.stop();
        });
    }

    /// The essential task that ended unexpectedly, if any.
    pub(crate) fn failed(&self) -> Option<&'static str> {
        self.failed.get().copied()
    }

    /// Starts a soft shutdown: no new work is accepted.
    pub(crate) fn stop(&self) {
        self.readiness.drain();
        self.soft.cancel();
    }

    /// Starts a hard shutdown: running tasks are not awaited.
    pub(crate) fn kill(&self) {
        self.stop();
        self.hard.cancel();
    }

    /// Listens to SIGTERM and SIGINT: the first stops, and a later SIGINT kills. Process managers repeat SIGTERM, so that
    /// changes nothing.
    ///
    /// # Errors
    /// When a signal cannot be listened to.
    pub(crate) fn listen_for_signals(&self) -> io::Result<JoinHandle<()>> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let lifecycle = self.clone();
        // Not tracked: it ends with the process, and a drain must not wait for it.
        Ok(tokio::spawn(async move {
            let name = next_signal(&mut terminate, &mut interrupt).await;
            tracing::info!(signal = name, "stopping: draining in-flight work; SIGINT exits at once");
            lifecycle.stop();
            interrupt.recv().await;
            tracing::warn!(signal = "SIGINT", "exiting without waiting for in-flight work");
            lifecycle.kill();
        }))
    }

    /// Waits for every tracked task, at most `drain` long or until the hard token; then cancels the hard token.
    ///
    /// # Errors
    /// [`Unfinished`] with the tasks that were interrupted. Their work is repeated elsewhere.
    pub(crate) async fn drain(&self, drain: Duration) -> Result<(), Unfinished> {
        super::failpoints::hit("shutdown.drain");
        self.stop();
        self.tracker.close();
        let finished = tokio::select! {
            () = self.tracker.wait() => true,
            () = tokio::time::sleep(drain) => false,
            () = self.hard.cancelled() => false,
        };
        self.hard.cancel();
        if finished { Ok(()) } else { Err(self.unfinished()) }
    }

    fn unfinished(&self) -> Unfinished {
        Unfinished { named: self.names.lock().clone(), total: self.tracker.len() }
    }
}

async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) -> &'static str {
    tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}

impl Names {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<&'static str, usize>> {
        // The map is consistent between any two statements, so a poisoned lock is safe to use.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one task under its name for as long as it lives.
struct Running {
    names: Arc<Names>,
    name: &'static str,
}

impl Running {
    fn enter(names: &Arc<Names>, name: &'static str) -> Self {
        *names.lock().entry(name).or_default() += 1;
        Self { names: Arc::clone(names), name }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut names = self.names.lock();
        if let Some(count) = names.get_mut(self.name) {
            *count -= 1;
            if *count == 0 {
                names.remove(self.name);
            }
        }
    }
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tasks were interrupted", self.total)?;
        self.named.iter().try_for_each(|(name, count)| write!(f, ", {count} of them {name}"))
    }
}

#[cfg(test)]
mod tests;
