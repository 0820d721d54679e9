//! Terminal output, exit codes, prompts, the clock and JSON files. Nothing here depends on a mesh.

pub mod clock;
pub mod confirm;
pub mod json;
pub mod names;
pub mod outcome;
pub mod output;
pub mod signals;
pub mod text;
