//! Tests services in other languages: their descriptions, their generated projects, and one adapter of each library.

mod contested;
mod described;
mod explore;
mod joins;
mod libraries;
mod new;
mod project;
#[expect(dead_code, reason = "the system tests use the rest")]
mod suite;
mod upgrade;

use project::{MESHCTL, PATIENCE, Project, SECRET, execute, until};
