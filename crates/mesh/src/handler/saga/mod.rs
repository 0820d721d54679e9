//! Local saga state: a typed value per key, which steps change in the transactions of their deliveries.
//!
//! Delivery knows nothing of sagas. A pure step is a batch subscriber, and a step that takes a `Tx` is a plain one.

pub(crate) mod check;
pub(crate) mod codec;
pub(crate) mod definition;
pub(crate) mod effects;
pub(crate) mod join;
pub(crate) mod locked;
pub(crate) mod outline;
pub(crate) mod subscribers;
pub(crate) mod table;
