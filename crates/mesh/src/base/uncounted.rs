//! Keeps the wait for a connection out of a handler's time. A busy pool is no fault of the handler, and must cost it no attempt.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout};

/// The least extension during a wait, so that the timeout does not spin.
const STEP: Duration = Duration::from_millis(10);

tokio::task_local! {
    static CURRENT: Uncounted;
}

/// The time that one execution has waited, as far as it is not made up yet. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uncounted(Arc<Mutex<Waited>>);

#[derive(Debug, Default)]
struct Waited {
    time: Duration,
    /// Present during a wait.
    since: Option<Instant>,
}

/// Ends a wait, also one that is cancelled.
struct Waiting(Uncounted);

impl Uncounted {
    /// Collects the [waits](wait) of `execution`.
    pub(crate) fn attach<F: Future>(&self, execution: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), execution)
    }

    /// After the timeout, waits for `execution` for as long again as that has waited. Returns `None` if it still runs then.
    pub(crate) async fn make_up<F: Future + Unpin>(&self, mut execution: F) -> Option<F::Output> {
        while let Some(time) = self.take() {
            if let Ok(output) = timeout(time, &mut execution).await {
                return Some(output);
            }
        }
        None
    }

    fn take(&self) -> Option<Duration> {
        let mut waited = self.waited();
        let time = std::mem::take(&mut waited.time);
        match &mut waited.since {
            Some(since) => Some(STEP.max(time + std::mem::replace(since, Instant::now()).elapsed())),
            None => Some(time).filter(|time| !time.is_zero()),
        }
    }

    fn waited(&self) -> MutexGuard<'_, Waited> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waited = self.0.waited();
        let time = waited.since.take().map(|since| since.elapsed());
        waited.time += time.unwrap_or_default();
    }
}

/// Awaits `future`, whose time does not count for the execution that calls this.
pub(crate) async fn wait<F: Future>(future: F) -> F::Output {
    let _waiting = CURRENT.try_with(|uncounted| {
        uncounted.waited().since = Some(Instant::now());
        Waiting(uncounted.clone())
    });
    future.await
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_execution_gets_its_whole_time_after_a_wait_of_any_length() {
        let limit = Duration::from_secs(2);
        for waited in [0, 1, 2, 9].map(Duration::from_secs) {
            let uncounted = Uncounted::default();
            let begun = Instant::now();
            let mut execution = Box::pin(uncounted.attach(async {
                wait(timeout(waited, pending::<()>())).await.unwrap_err();
                pending::<()>().await;
            }));
            timeout(limit, &mut execution).await.unwrap_err();
            assert_eq!(uncounted.make_up(&mut execution).await, None);
            assert_eq!(begun.elapsed(), limit + waited);
        }
    }
}
