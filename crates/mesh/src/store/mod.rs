//! The inbox and the dead letters, once for each backend.

pub(crate) mod erasure;
pub(crate) mod kv;
pub(crate) mod operation;
pub(crate) mod postgres;
mod traits;

pub(crate) use traits::{DeadLetterStore, Records};
