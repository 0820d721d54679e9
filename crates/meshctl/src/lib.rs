//! The library behind `meshctl`, the command line of the mesh. It creates projects, runs them on a developer's machine,
//! applies their NATS declarations, and inspects the flows, outboxes and dead letters of a running mesh.
//!
//! Commands reach services through NATS, as the user `operator`, and never through their databases. A command's decisions
//! are pure functions, apart from its I/O.

#[cfg(feature = "shared-features")]
use shared_features as _;

// The layers, top to bottom: each uses only those below it.
pub mod cli;

mod commands;

pub mod declarations;

mod client;

pub mod project;

mod base;

// The public paths, which stay when a module moves between folders. Code in this crate uses the real paths.
pub use base::{confirm, outcome, output};
#[cfg(feature = "shop")]
pub use client::shop;
pub use client::{broker, control, heartbeat as ops, operation, selection, services, target};
#[cfg(feature = "shop")]
pub use commands::shop::{load, order};
pub use commands::{
    capture, dead, demo, doctor, flows, graph, nats, outbox, reconcile, relay, replay, scaffold, streams, sync,
};
pub use project::{catalogue, nats as declaration, permissions, source};

/// `meshctl contracts`: checks, documents and lists event contracts.
pub mod contracts {
    pub use crate::commands::contracts::*;
    pub use crate::project::contracts::folder;
}

/// `meshctl dev`: runs a whole mesh on this machine.
pub mod dev {
    #[cfg(feature = "shop")]
    pub use crate::client::shop::demo_data;
    pub use crate::client::state_dir as state;
    pub use crate::commands::dev::*;
}
