//! Tests the runtime's guarantees under faults and load, with its real leases and timeouts. `cargo xtask system` runs them.

#![expect(clippy::unwrap_used, reason = "shared helpers fail a test by panicking, as tests do")]
#![expect(clippy::panic, reason = "some tests need a handler that panics")]

mod background;
mod consumer;
#[expect(dead_code, reason = "the quick tests use the rest")]
#[path = "../runtime/crash.rs"]
mod crash;
mod dead_letters;
mod embedded;
mod expiry;
mod failover;
#[expect(dead_code, reason = "the quick tests use the rest")]
#[path = "../runtime/fixtures/mod.rs"]
mod fixtures;
mod idle;
mod kv;
mod ops;
mod overload;
mod pooler;
#[expect(dead_code, reason = "the quick tests use the rest")]
#[path = "../runtime/probe.rs"]
mod probe;
mod rebuild;
mod reconcile;
mod relay;
mod renewals;
mod sagas;
mod scheduled;
mod stranded;
mod waiting;
#[expect(dead_code, reason = "the quick tests use the rest")]
#[path = "../runtime/world.rs"]
mod world;
