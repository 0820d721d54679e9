//! Terminal output, exit codes, prompts, the clock and JSON files. Knows nothing of a mesh.

pub(crate) mod clock;
pub mod confirm;
pub(crate) mod json;
pub mod outcome;
pub mod output;
pub(crate) mod signals;
pub(crate) mod text;
