//! The inbox and the dead letters, once for each backend, and the redrive engine that they share.

pub(crate) mod erasure;
pub(crate) mod kv;
pub(crate) mod operation;
pub(crate) mod postgres;
mod redrive;
mod traits;

pub(crate) use traits::{DeadLetterStore, Records};
