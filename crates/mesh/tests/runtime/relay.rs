//! The relay publishes every committed event to the stream, once, in key order.

mod broker_faults;
pub(crate) mod burst;
mod crowd;
mod database_faults;
mod handover;
mod late_commits;
mod latency;
mod method;
mod refused;
mod replicas;
