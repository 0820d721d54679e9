//! The inbox and the dead letters, once for each backend.

pub(crate) mod kv;
pub(crate) mod operation;
pub(crate) mod postgres;
