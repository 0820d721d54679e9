//! Tests a service's HTTP layer against a real database: idempotency keys, replies, races and disconnects.

#![expect(clippy::unwrap_used, reason = "shared helpers fail a test by panicking, as tests do")]
#![expect(clippy::panic, reason = "some tests need a handler that panics")]

mod idempotency;
mod races;
mod shared;
mod shop;
mod surface;
mod trace;
