//! Telemetry: metrics for alerts, traces that follow a flow across services, and logs.

pub(crate) mod conventions;
mod environment;
mod log;
mod otlp;
pub mod trace;

pub use super::config::log_format::LogFormat;
pub use super::metrics;
pub use log::{Telemetry, TelemetryError};
