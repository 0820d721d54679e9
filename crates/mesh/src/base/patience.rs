//! Lets a test decide when a lease or a timeout ends, so that a stalled machine cannot.
//!
//! With the feature `testing` and `TESTKIT_PATIENT=1`, leases, handler timeouts and the limits on a server's reply last an hour
//! longer. Polls, renewals and back-offs keep their pace. Without that feature, nothing here changes any limit.

use std::time::Duration;

/// How much longer the limits of a patient process last. Adding to all of them keeps their order.
const EXTENSION: Duration = Duration::from_secs(3_600);

/// The length of a lease or a time limit in this process.
#[must_use]
pub fn limit(usual: Duration) -> Duration {
    if is_patient() { usual.saturating_add(EXTENSION) } else { usual }
}

#[cfg(feature = "testing")]
pub(crate) fn is_patient() -> bool {
    use std::sync::LazyLock;

    static IS_PATIENT: LazyLock<bool> =
        LazyLock::new(|| std::env::var("TESTKIT_PATIENT").is_ok_and(|value| value == "1"));
    *IS_PATIENT
}

#[cfg(not(feature = "testing"))]
pub(crate) const fn is_patient() -> bool {
    false
}

/// The timeout of one run of a handler. A test can fire it early.
#[derive(Debug, Clone)]
#[cfg_attr(not(feature = "testing"), expect(unreachable_pub, reason = "`sagamesh::testing` exports it"))]
pub struct HandlerTimeout {
    length: Duration,
    #[cfg(feature = "testing")]
    fired: tokio_util::sync::CancellationToken,
}

#[cfg(feature = "testing")]
tokio::task_local! {
    static CURRENT: HandlerTimeout;
}

#[cfg(feature = "testing")]
impl HandlerTimeout {
    pub(crate) fn new(usual: Duration) -> Self {
        Self { length: limit(usual), fired: tokio_util::sync::CancellationToken::new() }
    }

    /// The timeout of the handler that calls this, or `None` outside a handler.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Ends the handler's time now.
    pub fn fire(&self) {
        self.fired.cancel();
    }

    /// Makes this the [current](Self::current) timeout of `handler`.
    pub(crate) fn attach<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), handler)
    }

    /// Waits for `handler`. Returns `None` if its time ends first.
    pub(crate) async fn wait_for<F: Future>(&self, handler: F) -> Option<F::Output> {
        tokio::time::timeout(self.length, self.fired.run_until_cancelled(handler)).await.ok().flatten()
    }
}

#[cfg(not(feature = "testing"))]
impl HandlerTimeout {
    pub(crate) const fn new(length: Duration) -> Self {
        Self { length }
    }

    pub(crate) const fn attach<F: Future>(&self, handler: F) -> F {
        handler
    }

    /// Waits for `handler`. Returns `None` if its time ends first.
    pub(crate) async fn wait_for<F: Future>(&self, handler: F) -> Option<F::Output> {
        tokio::time::timeout(self.length, handler).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    const USUAL: Duration = Duration::from_secs(30);

    /// `.cargo/run` sets the variable. Without it, a stall could fail any of the quick tests.
    #[test]
    fn the_quick_tests_are_patient() {
        assert_eq!(limit(USUAL), Duration::from_secs(3_630), "run the tests with Cargo, or set TESTKIT_PATIENT=1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_that_hangs_is_abandoned_when_its_time_ends() {
        let begun = Instant::now();
        assert_eq!(HandlerTimeout::new(USUAL).wait_for(pending::<()>()).await, None);
        assert_eq!(begun.elapsed(), limit(USUAL));
    }

    #[tokio::test(start_paused = true)]
    async fn a_handler_can_fire_its_own_timeout() {
        let begun = Instant::now();
        let timeout = HandlerTimeout::new(USUAL);
        let handler = timeout.attach(async {
            HandlerTimeout::current().unwrap().fire();
            pending::<()>().await;
        });
        assert_eq!(timeout.wait_for(handler).await, None);
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert!(HandlerTimeout::current().is_none());
    }
}
