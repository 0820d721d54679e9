//! Telemetry: metrics for alerts, traces that follow a flow across services, and logs.
//!
//! # Traces
//!
//! Request and delivery spans follow OpenTelemetry's conventions, and are exported over OTLP/HTTP with protobuf. The relay makes no
//! spans. Events carry `traceparent` and `tracestate`, also with the prefix `ce-`.
//!
//! The standard `OTEL_` variables for endpoint, resource, headers, timeout, sampler and batching apply, and `MESH_OTLP_ENDPOINT`
//! overrides the endpoint. `https://` and gRPC are unsupported, and turn the export off with a warning. `OTEL_SDK_DISABLED=true` and
//! `OTEL_TRACES_EXPORTER=none` turn it off too, as does a build without the feature `otlp`. The context propagates all the same.

pub(crate) mod conventions;
mod environment;
mod log;
mod otlp;
pub mod trace;

pub use super::config::log_format::LogFormat;
pub use super::metrics;
pub(crate) use log::log_to_standard_error;
pub use log::{Telemetry, TelemetryError};
