//! Foundations for all other modules: clock, configuration, lifecycle, telemetry and fail-points.

pub(crate) mod alone;
pub(crate) mod background;
pub(crate) mod backoff;
pub mod clock;
pub mod config;
pub(crate) mod connections;
pub(crate) mod context;
pub(crate) mod declared;
pub(crate) mod errors;
pub(crate) mod failpoints;
pub(crate) mod gathering;
pub(crate) mod history;
pub(crate) mod isolation;
pub(crate) mod lease;
pub(crate) mod lifecycle;
pub(crate) mod links;
pub(crate) mod lock_waits;
pub mod metrics;
pub(crate) mod ops;
pub(crate) mod panics;
pub(crate) mod patience;
pub(crate) mod pending;
pub(crate) mod plain;
pub(crate) mod queue;
pub(crate) mod recorded_tables;
pub(crate) mod redaction;
pub(crate) mod secret_file;
#[cfg(test)]
pub(crate) mod shared_cases;
pub(crate) mod sharing;
pub mod telemetry;
pub(crate) mod uncounted;
pub(crate) mod undeclared;
