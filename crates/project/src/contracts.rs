//! A project's contract files: schemas, samples, catalogue and lock file.

pub(crate) mod files;
pub mod folder;
