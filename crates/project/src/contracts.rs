//! A project's contract files: schemas, samples, catalogue and lock file.

mod bundle;
pub mod compatible;
pub mod files;
pub mod folder;
mod parts;
mod pulled;
