//! The service builders, the command line, and the start-up that wires the other modules together.

pub(crate) mod cli;
pub(crate) mod description;
pub(crate) mod kv_process;
pub(crate) mod kv_service;
pub(crate) mod process;
pub(crate) mod service;
