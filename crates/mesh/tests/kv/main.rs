//! Tests services without a database against a real nats-server: deliveries, dead letters, crashes and outages.

#![expect(clippy::unwrap_used, reason = "shared helpers fail a test by panicking, as tests do")]
#![expect(clippy::panic, reason = "some tests need a handler that panics")]

mod buckets;
mod crashes;
mod dead_letters;
mod deliveries;
mod kept;
mod lost_writes;
mod outages;
mod probe;
mod world;
