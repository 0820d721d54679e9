//! The command line of the mesh: runs one on a developer's machine, declares stream and permissions, and answers what
//! happened to an order and why it is not finished.
//!
//! Verbs talk to services through NATS, as the user `operator`, and never to their databases. What a verb decides is pure
//! and apart from what it asks the servers.

#[cfg(feature = "shared-features")]
use shared_features as _;

pub mod broker;
pub mod capture;
pub mod catalogue;
pub mod cli;
mod clock;
pub mod confirm;
pub mod contracts;
pub mod control;
mod credentials;
pub mod dead;
pub mod declaration;
pub mod declarations;
pub mod demo;
pub mod dev;
pub mod doctor;
pub mod flows;
pub mod graph;
mod json;
#[cfg(feature = "shop")]
pub mod load;
pub mod nats;
pub mod operation;
pub mod ops;
#[cfg(feature = "shop")]
pub mod order;
pub mod outbox;
pub mod outcome;
pub mod output;
pub mod permissions;
pub mod project;
pub mod reconcile;
pub mod replay;
pub mod scaffold;
pub mod selection;
pub mod services;
#[cfg(feature = "shop")]
pub mod shop;
pub mod source;
pub mod streams;
pub mod sync;
pub mod target;
