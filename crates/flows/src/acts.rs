//! Operators' acts on flows, for `meshctl flows` and the observer: the parts of a request, and the wording of a preview
//! and of a record.
//!
//! The wording may quote a key, a reason or a value of a saga's state. So mask it as a key is masked, and escape it.

mod input;
mod preview;
mod recorded;

pub use input::{NextTimer, body, edit, id, next_timers};
pub use preview::{remarks, wish};
pub use recorded::{RECORDS, Recorded, phrase};

#[cfg(test)]
mod tests;
