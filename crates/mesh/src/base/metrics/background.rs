//! Records the metrics of background tasks.

use ::metrics::{counter, gauge};

use super::name::{BACKGROUND_FAILING, ROLLBACK_HELD, ROLLED_BACK};
use super::{JANITOR_FAILURES, Metric, add, exact, set};

/// Sets whether a background task keeps failing.
pub(crate) fn background_failing(task: &'static str, is_failing: bool) {
    gauge!(BACKGROUND_FAILING.name, "task" => task).set(f64::from(u8::from(is_failing)));
}

/// Sets whether there is a database rollback to report, and how many dead letters it left.
pub(crate) fn rolled_back(held: Option<u64>) {
    gauge!(ROLLED_BACK.name).set(f64::from(u8::from(held.is_some())));
    gauge!(ROLLBACK_HELD.name).set(exact(held.unwrap_or_default()));
}

/// Sets how many events the last reconciliation checked, and the age of its result.
pub(crate) fn reconciled(checked: u64, seconds_ago: f64) {
    set(Metric::ReconcileChecked, exact(checked));
    set(Metric::ReconcileVerifiedAge, seconds_ago);
}

/// Counts a reconciliation that did not finish.
pub(crate) fn reconcile_failed() {
    add(Metric::ReconcileFailures, 1);
}

/// Counts rows that were deleted because they are no longer needed.
pub(crate) fn janitor_deleted(table: &'static str, rows: u64) {
    counter!(Metric::JanitorRows.definition().name, "table" => table).increment(rows);
}

/// Counts a partition that was dropped because nothing in it is needed.
pub(crate) fn janitor_dropped(table: &'static str) {
    counter!(Metric::JanitorPartitions.definition().name, "table" => table).increment(1);
}

/// Counts a removal that had to be postponed.
pub(crate) fn janitor_failed(reason: &'static str) {
    debug_assert!(JANITOR_FAILURES.contains(&reason), "{reason} is not declared");
    counter!(Metric::JanitorFailures.definition().name, "reason" => reason).increment(1);
}
