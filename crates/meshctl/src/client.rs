//! Talks to a running mesh: selects it, connects to NATS, and calls the services' control endpoints.

pub mod broker;
pub(crate) mod consumers;
pub mod control;
pub(crate) mod credentials;
pub(crate) mod dead_letters;
pub mod heartbeat;
pub(crate) mod jetstream;
pub(crate) mod message;
pub mod operation;
pub(crate) mod reader;
pub(crate) mod replicas;
pub(crate) mod seeds;
pub mod selection;
pub mod services;
#[cfg_attr(not(feature = "shop"), path = "client/no_shop.rs")]
pub mod shop;
pub mod state_dir;
pub mod target;

/// The stream that carries all events.
pub(crate) const STREAM: &str = "EVT";
