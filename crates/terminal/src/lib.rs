//! Text for a terminal: escaping of untrusted text, tables and durations.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

mod duration;
mod escape;
mod table;

pub use duration::{duration, seconds};
pub use escape::{Escaped, harmless, harmless_json};
pub use table::table;
