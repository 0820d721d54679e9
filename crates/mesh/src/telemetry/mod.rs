//! What a service tells about itself: metrics for alarms, traces for one order, logs for people.

pub(crate) mod conventions;
mod environment;
mod log;
pub mod metrics;
mod otlp;
mod process;
pub mod trace;

pub use log::{LogFormat, Telemetry, TelemetryError};
