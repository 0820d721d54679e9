//! The NATS interface for tools: control endpoints, heartbeats, capture and replay.

pub(crate) mod control;
pub(crate) mod erasure;
pub(crate) mod heartbeat;
pub(crate) mod rebuild;
pub(crate) mod replay;
