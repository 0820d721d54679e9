//! The service builders, the command line, and the start-up that wires the other modules together.

mod acts;
pub(crate) mod cli;
pub(crate) mod description;
pub(crate) mod embedded;
mod fields;
mod kv_backend;
pub(crate) mod kv_service;
mod postgres_backend;
mod reflection;
mod saga;
pub(crate) mod service;
pub(crate) mod startup;
