//! Text for a terminal: escaping of untrusted text, tables and durations.

mod duration;
mod escape;
mod table;

pub use duration::{duration, seconds};
pub use escape::{Escaped, harmless, harmless_json};
pub use table::table;
