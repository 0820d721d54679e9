//! The library behind `meshctl`, the command line of the mesh. It creates projects, runs them on a developer's machine,
//! applies their NATS declarations, and inspects the flows, outboxes and dead letters of a running mesh.
//!
//! Commands reach services through NATS, as the user `operator`, and never through their databases. A command's decisions
//! are pure functions, apart from its I/O.
//!
//! [`cli::Cli`] runs a command line. This crate has no stable interface.

#[cfg(feature = "shared-features")]
use shared_features as _;

pub mod cli;
mod commands;

pub use cli_base::outcome;
pub use commands::flows::timeline;
