//! Tests dead-letter operations, requested over NATS as an operator would and run by live replicas. Each scenario runs against
//! both stores, except those in [`postgres`] and in [`crate::kv`].

mod exact_set;
mod failing;
mod postgres;
mod redrive;
mod release;
