//! Load shedding: rejects requests while an operation, or the flows that it starts, cannot keep up. A rejection costs no
//! database time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The sustained limit on concurrent requests of one operation.
const IN_PROGRESS_MAX: usize = 256;

/// How long the limit may be exceeded, so that a burst does not count as overload.
const BURST: Duration = Duration::from_millis(100);

/// How often an operation's backlog is checked, and how long the last result stays valid.
const ASK_EVERY: Duration = Duration::from_millis(100);
const ANSWER_HOLDS: Duration = Duration::from_secs(1);

/// Counts the requests of one operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Admission(Arc<Mutex<Load>>);

#[derive(Debug, Default)]
struct Load {
    in_progress: usize,
    full_since: Option<Instant>,
    /// The time and result of the last backlog check.
    answer: Option<(Instant, bool)>,
    is_asking: bool,
}

/// An admitted request, which counts until this is dropped.
#[derive(Debug)]
pub(super) struct Admitted(Admission);

impl Admission {
    pub(super) fn admit(&self, now: Instant) -> Option<Admitted> {
        let mut load = self.load();
        if load.answer.is_some_and(|(at, is_backlogged)| is_backlogged && now < at + ANSWER_HOLDS) {
            return None;
        }
        if load.in_progress >= IN_PROGRESS_MAX && now >= *load.full_since.get_or_insert(now) + BURST {
            return None;
        }
        load.in_progress += 1;
        Some(Admitted(self.clone()))
    }

    /// Whether the caller must check the backlog now, and then call [`Admission::answered`].
    pub(super) fn begin_asking(&self, now: Instant) -> bool {
        let mut load = self.load();
        let is_due = !load.is_asking && load.answer.is_none_or(|(at, _)| now >= at + ASK_EVERY);
        load.is_asking |= is_due;
        is_due
    }

    pub(super) fn answered(&self, now: Instant, is_backlogged: bool) {
        let mut load = self.load();
        load.answer = Some((now, is_backlogged));
        load.is_asking = false;
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut load = self.0.load();
        load.in_progress -= 1;
        // Reset at half the limit, not at the first free slot: under overload that would admit one burst after another.
        if load.in_progress < IN_PROGRESS_MAX / 2 {
            load.full_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_refuses_requests_until_it_is_gone_or_the_answer_is_old() {
        let admission = Admission::default();
        let now = Instant::now();
        assert_eq!([admission.begin_asking(now), admission.begin_asking(now + ASK_EVERY)], [true, false]);
        admission.answered(now, true);
        assert!(admission.admit(now).is_none());
        assert!(admission.admit(now + ANSWER_HOLDS).is_some());
        assert_eq!([admission.begin_asking(now), admission.begin_asking(now + ASK_EVERY)], [false, true]);
        admission.answered(now + ASK_EVERY, false);
        assert!(admission.admit(now + ASK_EVERY).is_some());
    }

    #[test]
    fn a_burst_is_admitted_and_a_standing_queue_is_not() {
        let admission = Admission::default();
        let now = Instant::now();
        let mut admitted: Vec<_> = (0..1_000).map(|_| admission.admit(now).unwrap()).collect();
        let later = now + BURST;
        assert!(admission.admit(later).is_none());

        admitted.truncate(IN_PROGRESS_MAX - 1);
        admitted.extend(admission.admit(later));
        assert_eq!(admitted.len(), IN_PROGRESS_MAX, "one takes the place of one");
        assert!(admission.admit(later).is_none());

        admitted.clear();
        admitted.extend((0..1_000).filter_map(|_| admission.admit(later)));
        assert_eq!(admitted.len(), 1_000, "the next burst");
    }
}
