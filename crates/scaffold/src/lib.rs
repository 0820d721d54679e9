//! The commands of `meshctl` that write and check a project's files. None of them needs a running mesh.
//!
//! [`generate`] generates code, [`sync`] derives the contracts and declarations from it, and [`contracts`] and [`graph`] check those.
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod contracts;
pub mod generate;
pub mod graph;
pub mod library_version;
pub mod sync;
mod versions;
