//! The shop on a library: a smaller shop in Python or TypeScript, with a new project's settings. Its code is in `libraries/`.
//!
//! It runs on the same servers and under the same supervisors as the shop in Rust, and has its own orders and checks.

pub(crate) mod checks;
pub(crate) mod evidence;
pub(crate) mod order;
pub(crate) mod project;
