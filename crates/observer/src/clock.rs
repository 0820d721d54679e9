//! The only module that reads the system clock.

use envelope::Timestamp;
use time::{Duration, OffsetDateTime};

#[expect(clippy::disallowed_methods, reason = "the one place where the ambient clock enters")]
pub(crate) fn now() -> Timestamp {
    Timestamp::from_offset(OffsetDateTime::now_utc())
}

/// The instant so many milliseconds after 1970, or the nearest one that a timestamp can hold.
pub(crate) fn at(millis: i64) -> Timestamp {
    Timestamp::from_offset(OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::milliseconds(millis)))
}
