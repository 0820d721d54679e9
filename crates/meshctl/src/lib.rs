//! The library behind `meshctl`, the command line of the mesh. It creates projects, runs them on a developer's machine,
//! applies their NATS declarations, and inspects the flows, outboxes and dead letters of a running mesh.
//!
//! Commands reach services through NATS, as the user `operator`, and never through their databases. A command's decisions
//! are pure functions, apart from its I/O.
//!
//! [`cli::Cli`] runs a command line. The modules behind it are hidden here, and stay public for programs that already use them.

#[cfg(feature = "shared-features")]
use shared_features as _;

// The layers, top to bottom: each uses only those below it.
pub mod cli;

mod commands;

#[doc(hidden)]
pub mod declarations;

mod client;

#[doc(hidden)]
pub mod project;

mod base;

// The public paths, which stay when a module moves between folders. Code in this crate uses the real paths.
pub use base::outcome;
#[doc(hidden)]
pub use base::{confirm, output};
#[doc(hidden)]
pub use client::{broker, control, heartbeat as ops, operation, selection, services, shop, target};
#[cfg(feature = "shop")]
#[doc(hidden)]
pub use commands::shop::{load, order};
#[doc(hidden)]
pub use commands::{
    capture, dead, demo, doctor, flows, graph, nats, outbox, reconcile, relay, replay, scaffold, streams, sync,
};
#[doc(hidden)]
pub use project::{catalogue, nats as declaration, permissions, source};

/// `meshctl contracts`: checks, documents and lists event contracts.
#[doc(hidden)]
pub mod contracts {
    pub use crate::commands::contracts::*;
    pub use crate::project::contracts::folder;

    /// Checks whether contracts may be released.
    pub mod check {
        pub use crate::commands::contracts::check::*;
        #[cfg(feature = "shop")]
        pub use crate::commands::shop_contracts::check as code;
    }
}

/// `meshctl dev`: runs a whole mesh on this machine.
#[doc(hidden)]
pub mod dev {
    #[cfg(feature = "shop")]
    pub use crate::client::shop::demo_data;
    pub use crate::client::state_dir as state;
    pub use crate::commands::dev::*;

    /// The services of the shop.
    pub const SERVICES: [&str; 4] = ["orders", "payments", "inventory", "notifications"];

    /// The shop's services that have a database, and so an outbox.
    pub const WITH_DATABASE: [&str; 3] = ["orders", "payments", "inventory"];
}
