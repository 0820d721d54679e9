//! Remembers whether an operation [is backlogged](super::Operation::is_backlogged), so that a refusal costs no database time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How often an operation's backlog is checked, and how long the last result stays valid.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const RESULT_HOLDS: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The time and result of the last check.
    result: Option<(Instant, bool)>,
    is_checking: bool,
}

impl Backlog {
    pub(super) fn is_present(&self, now: Instant) -> bool {
        self.state().result.is_some_and(|(at, is_backlogged)| is_backlogged && now < at + RESULT_HOLDS)
    }

    /// Whether the caller must check the backlog now, and then call [`Backlog::checked`].
    pub(super) fn begin_check(&self, now: Instant) -> bool {
        let mut state = self.state();
        let is_due = !state.is_checking && state.result.is_none_or(|(at, _)| now >= at + CHECK_EVERY);
        state.is_checking |= is_due;
        is_due
    }

    pub(super) fn checked(&self, now: Instant, is_backlogged: bool) {
        *self.state() = State { result: Some((now, is_backlogged)), is_checking: false };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_refuses_requests_until_it_is_gone_or_the_result_is_old() {
        let backlog = Backlog::default();
        let now = Instant::now();
        assert_eq!([backlog.begin_check(now), backlog.begin_check(now + CHECK_EVERY)], [true, false]);
        backlog.checked(now, true);
        assert_eq!([backlog.is_present(now), backlog.is_present(now + RESULT_HOLDS)], [true, false]);
        assert_eq!([backlog.begin_check(now), backlog.begin_check(now + CHECK_EVERY)], [false, true]);
        backlog.checked(now + CHECK_EVERY, false);
        assert!(!backlog.is_present(now + CHECK_EVERY));
    }
}
