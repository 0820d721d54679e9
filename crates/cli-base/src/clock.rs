//! The only module of `meshctl` that reads the system clock or generates ids.

use envelope::Timestamp;
use uuid::Uuid;

/// The current instant.
#[expect(clippy::disallowed_methods, reason = "the one place where the ambient clock enters")]
pub fn now() -> Timestamp {
    Timestamp::from_offset(time::OffsetDateTime::now_utc())
}

/// Generates an id for an idempotency key.
#[expect(clippy::disallowed_methods, reason = "the one place where ambient ids enter")]
pub fn draw_id() -> Uuid {
    Uuid::now_v7()
}
