//! What tools see of a running service over NATS: control endpoints, heartbeats, capture and replay.

pub(crate) mod control;
pub(crate) mod heartbeat;
pub(crate) mod replay;
