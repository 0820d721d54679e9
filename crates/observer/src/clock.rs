//! The only module that reads the system clock and draws ids.

use envelope::Timestamp;
use time::{Duration, OffsetDateTime};
use uuid::Uuid;

#[expect(clippy::disallowed_methods, reason = "the one place where the ambient clock enters")]
pub(crate) fn now() -> Timestamp {
    Timestamp::from_offset(OffsetDateTime::now_utc())
}

#[expect(clippy::disallowed_methods, reason = "the one place where ambient ids enter")]
pub(crate) fn draw_id() -> Uuid {
    Uuid::now_v7()
}

/// The instant so many milliseconds after 1970, or the nearest one that a timestamp can hold.
pub(crate) fn at(millis: i64) -> Timestamp {
    Timestamp::from_offset(OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::milliseconds(millis)))
}
