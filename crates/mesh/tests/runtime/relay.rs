//! The relay publishes every committed event to the stream, once, in key order.

mod burst;
mod database_faults;
mod handover;
mod late_commits;
mod method;
mod refused;
mod replicas;
