//! Locates and reads files in the checkout.

use std::path::{Path, PathBuf};

/// The pages about installing with Helm.
pub const INSTALL_PAGES: [&str; 5] = [
    "docs/install.md",
    "docs/install/project.md",
    "docs/install/shop.md",
    "docs/install/own-servers.md",
    "docs/install/maintain.md",
];

/// The root of the checkout.
#[must_use]
pub fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).unwrap_or(own).to_owned()
}

/// A file of the checkout as text.
///
/// # Errors
/// If the file cannot be read; the message names it.
pub fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(root().join(path)).map_err(|error| format!("{path}: {error}"))
}

/// All [`INSTALL_PAGES`] as one text.
///
/// # Errors
/// If a page cannot be read; the message names it.
pub fn read_install_pages() -> Result<String, String> {
    INSTALL_PAGES.into_iter().map(read).collect()
}

/// A temporary directory that is removed on drop.
///
/// # Errors
/// When it cannot be made.
pub fn scratch() -> Result<tempfile::TempDir, String> {
    tempfile::tempdir().map_err(|error| format!("cannot make a directory: {error}"))
}
