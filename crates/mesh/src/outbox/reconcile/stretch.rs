//! Sizes the successive time ranges that a comparison checks.

use std::time::Duration;

use sqlx::PgPool;

use super::sent::{self, TimeRange};

/// The target number of events per range. A range with more is followed by a shorter one.
const ROWS: usize = 10_000;

/// The maximum number of events per range, since all are held in memory. A range of [`SHORTEST`] may exceed it.
const ROWS_MAX: i64 = 20_000;

/// The length of the first range, and the minimum.
pub(super) const SHORTEST: Duration = Duration::from_secs(1);

/// The length of the next range, given the length and event count of the previous one.
pub(super) fn next_length(length: Duration, events: usize) -> Duration {
    if events > ROWS {
        (length / 2).max(SHORTEST)
    } else if events < ROWS / 4 {
        length.saturating_mul(2)
    } else {
        length
    }
}

/// Shortens `length` until its range fits in memory, since a busy period may adjoin a quiet one. `of` maps a length to its
/// range, in which one event in `sampled` is checked.
pub(super) async fn fitting(
    pool: &PgPool,
    mut length: Duration,
    sampled: i64,
    of: impl Fn(Duration) -> TimeRange,
) -> sqlx::Result<Duration> {
    let most = sampled.saturating_mul(ROWS_MAX);
    while length > SHORTEST && sent::are_more_than(pool, most, of(length)).await? {
        length = (length / 2).max(SHORTEST);
    }
    Ok(length)
}

#[cfg(test)]
mod tests;
