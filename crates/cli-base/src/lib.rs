//! The basics that the commands of `meshctl` share: terminal output, exit codes, prompts, the clock, and JSON and TOML files.
//!
//! A command prints through [`output`], and ends with an [`outcome`], which decides its exit code. Nothing here depends on a mesh.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod clock;
pub mod confirm;
pub mod json;
pub mod names;
pub mod outcome;
pub mod output;
pub mod runtime;
pub mod signals;
pub mod text;
pub mod toml_file;
