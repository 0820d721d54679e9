//! Talks to a running mesh: selects it, connects to NATS, and calls the services' control endpoints.

pub mod broker;
pub mod consumers;
pub mod control;
pub mod credentials;
pub mod dead_letters;
pub mod declarations;
pub mod heartbeat;
pub mod jetstream;
pub mod message;
pub mod operation;
pub mod reader;
pub mod replicas;
pub mod seeds;
pub mod selection;
pub mod services;
#[cfg_attr(not(feature = "shop"), path = "no_shop.rs")]
pub mod shop;
pub mod state_dir;
pub mod target;

/// The stream that carries all events.
pub const STREAM: &str = "EVT";
