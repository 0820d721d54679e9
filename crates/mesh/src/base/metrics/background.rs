//! Records the metrics of background tasks.

use ::metrics::{counter, gauge};

use super::{JANITOR_FAILURES, Name, add, exact, set};

/// Sets whether a background task keeps failing.
pub(crate) fn background_failing(task: &'static str, is_failing: bool) {
    gauge!(Name::BackgroundFailing, "task" => task).set(f64::from(u8::from(is_failing)));
}

/// Sets whether there is a database rollback to report, and how many dead letters it left.
pub(crate) fn rolled_back(held: Option<u64>) {
    set(Name::RolledBack, f64::from(u8::from(held.is_some())));
    set(Name::RollbackHeld, exact(held.unwrap_or_default()));
}

/// Sets how many events the last reconciliation checked, and the age of its result.
pub(crate) fn reconciled(checked: u64, seconds_ago: f64) {
    set(Name::ReconcileChecked, exact(checked));
    set(Name::ReconcileVerifiedAge, seconds_ago);
}

/// Counts a reconciliation that did not finish.
pub(crate) fn reconcile_failed() {
    add(Name::ReconcileFailures, 1);
}

/// Counts rows that were deleted because they are no longer needed.
pub(crate) fn janitor_deleted(table: &'static str, rows: u64) {
    counter!(Name::JanitorRows, "table" => table).increment(rows);
}

/// Counts a partition that was dropped because nothing in it is needed.
pub(crate) fn janitor_dropped(table: &'static str) {
    counter!(Name::JanitorPartitions, "table" => table).increment(1);
}

/// Counts a removal that had to be postponed.
pub(crate) fn janitor_failed(reason: &'static str) {
    debug_assert!(JANITOR_FAILURES.contains(&reason), "{reason} is not declared");
    counter!(Name::JanitorFailures, "reason" => reason).increment(1);
}
