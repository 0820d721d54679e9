//! The guarantees of the runtime, against a real PostgreSQL and a real nats-server. Each test is named after what it holds.

#![expect(clippy::unwrap_used, reason = "steps that several tests share fail a test as the tests themselves do")]
#![expect(clippy::panic, reason = "handlers that panic are among what is tested")]

mod background;
mod calls;
mod check;
mod conformance;
mod consumer;
mod crash;
mod database_settings;
mod dead_letters;
mod delivery;
mod embedded;
mod end_to_end;
mod failover;
mod foreign;
mod janitor;
mod ops;
mod outbox;
mod pooler;
mod probe;
mod reconcile;
mod relay;
mod repeats;
mod roles;
mod scheduled;
mod sql;
mod stranded;
mod timers;
mod versions;
mod world;
