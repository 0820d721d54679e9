//! The library behind `meshctl`, the command line of the mesh. It creates projects, runs them on a developer's machine,
//! applies their NATS declarations, and inspects the flows, outboxes and dead letters of a running mesh.
//!
//! Commands reach services through NATS, as the user `operator`, and never through their databases. A command's decisions
//! are pure functions, apart from its I/O.
//!
//! [`cli::Cli`] runs a command line. The modules behind it are hidden here, and stay public for programs that already use them.

#[cfg(feature = "shared-features")]
use shared_features as _;

pub mod cli;
mod commands;

// The public paths, which stay when a module moves to another folder or crate. Code in this crate uses the real paths.
#[doc(hidden)]
pub use ::project::{catalogue, nats as declaration, permissions, source};
#[doc(hidden)]
pub use ::streams;
#[doc(hidden)]
pub use authoring::{graph, scaffold, sync};
pub use cli_base::outcome;
#[doc(hidden)]
pub use cli_base::{confirm, output};
#[doc(hidden)]
pub use client::{broker, control, declarations, heartbeat as ops, operation, selection, services, target};
#[cfg(feature = "shop")]
#[doc(hidden)]
pub use commands::shop::{load, order};
#[doc(hidden)]
pub use commands::{capture, dead, demo, doctor::compat as doctor, flows, nats, outbox, reconcile, replay};
#[doc(hidden)]
pub use sidecar as relay;

/// `meshctl contracts`: checks, documents and lists event contracts.
#[doc(hidden)]
pub mod contracts {
    pub use authoring::contracts::*;
    use cli_base::outcome::Outcome;
    use cli_base::output::Format;
    pub use project::contracts::folder;

    /// Runs the subcommand on the `--dir` folders, or else on the project in the working directory.
    pub fn run(subcommand: Verb, format: Format) -> anyhow::Result<Outcome> {
        subcommand.run_here(crate::commands::shop::contracts::check_sources, format)
    }

    /// Checks whether contracts may be released.
    pub mod check {
        #[cfg(feature = "shop")]
        pub use crate::commands::shop::contracts::check as code;
        pub use authoring::contracts::check::*;
    }
}

/// Reads a project.
#[doc(hidden)]
pub mod project {
    pub use ::project::*;
    pub use ::sidecar::subscribers;

    /// The example shop as a project.
    pub mod shop {
        pub use ::project::shop::*;

        pub use crate::commands::shop::services;
    }
}

/// The example shop's services, and a client of their routes.
#[doc(hidden)]
pub mod shop {
    #[cfg(feature = "shop")]
    pub use crate::commands::shop::http::*;
    pub use crate::commands::shop::{demo_data, services};
}

/// `meshctl dev`: runs a whole mesh on this machine.
#[doc(hidden)]
pub mod dev {
    pub use crate::commands::dev::*;
    #[cfg(feature = "shop")]
    pub use crate::commands::shop::demo_data;
    pub use client::state_dir as state;

    /// The services of the shop.
    pub const SERVICES: [&str; 4] = ["orders", "payments", "inventory", "notifications"];

    /// The shop's services that have a database, and so an outbox.
    pub const WITH_DATABASE: [&str; 3] = ["orders", "payments", "inventory"];
}
