//! Terminal output, exit codes, prompts, the clock and JSON files. Nothing here depends on a mesh.

pub(crate) mod clock;
pub mod confirm;
pub(crate) mod json;
pub(crate) mod names;
pub mod outcome;
pub mod output;
pub(crate) mod signals;
pub(crate) mod text;
