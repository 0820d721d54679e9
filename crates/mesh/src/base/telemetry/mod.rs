//! What a service tells about itself: metrics for alarms, traces for one order, logs for people.

pub(crate) mod conventions;
mod environment;
mod log;
mod otlp;
pub mod trace;

pub use super::config::log_format::LogFormat;
pub use super::metrics;
pub use log::{Telemetry, TelemetryError};
