//! A project's contract files: schemas, samples, catalogue and lock file.

pub mod files;
pub mod folder;
