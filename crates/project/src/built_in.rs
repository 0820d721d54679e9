//! Falls back to the shop's catalogue. A separate module, because the shop's files are themselves read with [`Catalogue`].

use std::path::PathBuf;

use crate::catalogue::Catalogue;
use crate::shop;

impl Catalogue {
    /// The shop's catalogue, which is built into this program.
    ///
    /// # Errors
    /// When one of its files is invalid.
    pub fn built_in() -> anyhow::Result<Self> {
        shop::contracts()?.catalogue()
    }

    /// Reads and merges these folders, or returns the built-in catalogue if `folders` is empty.
    ///
    /// # Errors
    /// A usage error when a folder or a file in it cannot be used.
    pub fn load(folders: &[PathBuf]) -> anyhow::Result<Self> {
        if folders.is_empty() {
            return Self::built_in();
        }
        let mut all = Self::default();
        for folder in folders {
            let one = Self::read(folder)?;
            all.services.extend(one.services);
            all.flows.extend(one.flows);
        }
        Ok(all)
    }
}
