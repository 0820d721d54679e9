//! The observer: a web page, a JSON API and metrics that show every flow of a mesh and why it has not finished.
//!
//! It knows a mesh by the declarations installed there. It reads the stream into a PostgreSQL database of its own, listens
//! to heartbeats, and asks the services' control endpoints. States and causes come from the crate [`flows`], as those of
//! `meshctl flows` do.
//!
//! `meshctl observer` runs it: it implements [`MeshClient`] and starts a [`Server`].

// The layers, top to bottom: each uses only those below it.
mod server;

mod http;
mod pages;

mod query;
mod sync;

mod waits;

mod state;

mod heartbeats;
mod metrics;
mod previews;
mod store;

mod access;
mod client;
mod clock;
mod config;
mod error;
mod prefix;
pub mod view;

pub use access::{Access, Caller, Role};
pub use client::{ControlError, Declarations, MeshClient};
pub use config::{AccessConfig, Config};
pub use error::Error;
pub use prefix::PathPrefix;
pub use query::{DeadFilter, FlowFilter, Paging};
pub use server::Server;
pub use state::Observer;
