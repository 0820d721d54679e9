//! The part of the runtime that serves a program in another language. Only the sidecar uses it.
//!
//! Each module extends the layer of its name, and may use what that layer may.

pub(crate) mod delivery;
pub(crate) mod handler;
pub(crate) mod http;
mod runtime;
pub(crate) mod store;
