//! Tests the runtime's guarantees against a real PostgreSQL and nats-server. Each test is named after its guarantee.
//!
//! No stall can fail these tests. Those that need real time, a restart or much load are in `tests/system`.

#![expect(clippy::unwrap_used, reason = "shared helpers fail a test by panicking, as tests do")]
#![expect(clippy::panic, reason = "some tests need a handler that panics")]

mod acts;
mod background;
mod calls;
mod capture;
mod check;
mod conformance;
mod consumer;
mod context;
mod crash;
mod cron;
mod database_settings;
mod dead_letters;
mod declared;
mod delivery;
mod embedded;
mod end_to_end;
#[expect(dead_code, reason = "the system tests use the rest")]
mod fixtures;
mod flows;
mod foreign;
mod functions;
mod give_up;
mod guides;
mod incidents;
mod janitor;
mod kv;
mod library;
mod links;
mod outbox;
#[expect(dead_code, reason = "the system tests use the rest")]
mod probe;
mod rebuild;
mod reconcile;
mod relay;
mod renewals;
mod repeats;
mod roles;
mod sagas;
mod scheduled;
mod sql;
mod timers;
mod versions;
mod waiting;
#[expect(dead_code, reason = "the system tests use the rest")]
mod world;
