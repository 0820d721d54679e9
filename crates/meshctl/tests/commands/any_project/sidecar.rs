//! Tests services in other languages: their descriptions, their generated projects, and one adapter of each library.

mod described;
mod joins;
mod libraries;
mod new;
#[expect(dead_code, reason = "the system tests use the rest")]
mod project;
#[expect(dead_code, reason = "the system tests use the rest")]
mod suite;

use project::{MESHCTL, PATIENCE, Project, SECRET, execute, until};
