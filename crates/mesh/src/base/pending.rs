//! The work that waits in the database, as of the [shared poll](crate::maintenance::poll).
//!
//! It only saves statements. While there is no recent result, each background task polls for itself.

use time::OffsetDateTime;
use tokio::sync::watch;

/// The result of one poll.
#[derive(Debug)]
#[cfg_attr(not(feature = "cron"), expect(dead_code, reason = "only cron schedules read `now` and `later_runs`"))]
pub(crate) struct Pending {
    /// The database's time.
    pub(crate) now: OffsetDateTime,
    /// The last sequence that was assigned to an outbox row, committed or not.
    pub(crate) outbox_sequence: i64,
    /// Whether that sequence has not changed for several seconds.
    pub(crate) is_quiet: bool,
    /// Whether a scheduled event is due within a second.
    pub(crate) has_due_event: bool,
    pub(crate) has_operation: bool,
    pub(crate) has_rebuild: bool,
    pub(crate) has_reconcile_request: bool,
    /// Whether a parked delivery waits for an automatic retry.
    pub(crate) has_retry: bool,
    /// Whether any delivery is dead or parked, or any outbox row is dead.
    pub(crate) has_failure: bool,
    /// The cron schedules that have nothing to do within a second, with their next runs.
    pub(crate) later_runs: Vec<(String, OffsetDateTime)>,
    /// The cron schedules that are not [marked as undeclared](crate::maintenance::cron).
    pub(crate) unmarked_crons: Vec<String>,
}

/// The latest result, if it is recent.
#[derive(Debug, Default)]
pub(crate) struct LatestPoll(watch::Sender<Option<Pending>>);

impl LatestPoll {
    pub(crate) fn set(&self, pending: Option<Pending>) {
        self.0.send_replace(pending);
    }

    /// Whether there is a recent result, and it meets the condition.
    pub(crate) fn shows(&self, condition: impl FnOnce(&Pending) -> bool) -> bool {
        self.0.borrow().as_ref().is_some_and(condition)
    }

    /// Waits for as long as [`shows`](Self::shows) is true.
    pub(crate) async fn wait_while(&self, condition: impl Fn(&Pending) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|latest| !latest.as_ref().is_some_and(&condition)).await;
    }
}
