//! The client with which commands talk to a running mesh.
//!
//! A [`target`] holds the mesh's addresses and credentials, and [`broker`] connects to its NATS server. [`reader`] reads the stream,
//! [`control`] calls the control endpoints of the services, and [`declarations`] reads what is installed in the mesh.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod broker;
pub mod consumers;
pub mod control;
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
pub mod state_dir;
pub mod target;
pub mod with;

/// The stream that carries all events.
pub const STREAM: &str = "EVT";
