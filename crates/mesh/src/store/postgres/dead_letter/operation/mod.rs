//! Operators' operations. Each is recorded before its first member is touched, is idempotent by its id, and can be observed
//! while it runs.

pub(crate) mod status;
pub(crate) mod submit;

pub(crate) use status::{history, latest, progress};
pub(crate) use submit::{stop, submit};
