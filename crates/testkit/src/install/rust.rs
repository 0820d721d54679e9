//! A Rust toolchain that builds for other systems.

use std::path::PathBuf;

use super::blocking;
use super::conda::Forge;
use crate::error::{Error, Result};

const RUST: Forge<'_> = Forge { product: "Rust", package: "rust", version: "1.94.0", program: "cargo" };

/// Installs Rust from conda-forge with the standard libraries of these targets, once, and returns the folder of its programs.
///
/// # Errors
/// [`Error::Unavailable`] when there is no micromamba or conda, or a library cannot be had.
pub async fn rust_with_targets(targets: &'static [&'static str]) -> Result<PathBuf> {
    blocking(move || {
        let libraries: Vec<_> = targets.iter().map(|target| format!("rust-std-{target}")).collect();
        let programs = RUST.install_with(&libraries, None)?.with_file_name("");
        match targets.iter().find(|target| !programs.join("../lib/rustlib").join(target).is_dir()) {
            Some(target) => Err(Error::Unavailable(format!(
                "the Rust in {} has no library for {target}: remove it from the cache, and try again",
                programs.display()
            ))),
            None => Ok(programs),
        }
    })
    .await
}
