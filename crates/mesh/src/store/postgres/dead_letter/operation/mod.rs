//! What operators had done: written down before the first member is touched, idempotent by its id, observable while it
//! runs.

pub(crate) mod lease;
pub(crate) mod status;
pub(crate) mod submit;

pub(super) use lease::{Leased, Next};
pub(crate) use status::{latest, progress};
pub(crate) use submit::{stop, submit};
