//! How long the stretches of time are that a comparison looks through, one after the other.

use std::time::Duration;

use sqlx::PgPool;

use super::sent::{self, Stretch};

/// Facts of one stretch, about: a stretch with more is followed by a shorter one.
const ROWS: usize = 10_000;

/// Facts of one stretch at most, unless so many were sent within [`SHORTEST`]: all of them are held at once.
const ROWS_MAX: i64 = 20_000;

/// The shortest and the first stretch.
pub(super) const SHORTEST: Duration = Duration::from_secs(1);

/// The length of the next stretch, after one of `length` had so many facts.
pub(super) fn next_length(length: Duration, facts: usize) -> Duration {
    if facts > ROWS {
        (length / 2).max(SHORTEST)
    } else if facts < ROWS / 4 {
        length.saturating_mul(2)
    } else {
        length
    }
}

/// A length up to `length` whose stretch holds no more than may be held: behind a quiet time there may be a busy one. `of` is
/// the stretch of a length, of which one fact in `sampled` is looked at.
pub(super) async fn fitting(
    pool: &PgPool,
    mut length: Duration,
    sampled: i64,
    of: impl Fn(Duration) -> Stretch,
) -> sqlx::Result<Duration> {
    let most = sampled.saturating_mul(ROWS_MAX);
    while length > SHORTEST && sent::are_more_than(pool, most, of(length)).await? {
        length = (length / 2).max(SHORTEST);
    }
    Ok(length)
}

#[cfg(test)]
mod tests;
