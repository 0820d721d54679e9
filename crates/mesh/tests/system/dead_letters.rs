//! Tests dead-letter operations, requested over NATS as an operator would and run by live replicas. Each scenario runs against
//! both stores, except those in [`postgres`] and in [`crate::kv`].

mod postgres;
mod redrive;
