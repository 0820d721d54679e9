//! The relay publishes every committed event to the stream, once, in key order.

mod broker_faults;
mod burst;
mod connections;
mod crowd;
mod database_faults;
mod late_commits;
mod refused;
mod replicas;
mod servers;
