//! Backs up and restores a server's store directory, so that it restarts with an older history.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::Nats;
use crate::error::{Error, Result};
use crate::scratch;

/// A copy of everything that a server had on disk. Dropping it removes it.
#[derive(Debug)]
pub struct StoreCopy {
    home: TempDir,
}

impl StoreCopy {
    /// Copies a server's store. A running server is stopped for the copy and restarted.
    ///
    /// # Errors
    /// When the server cannot be stopped or started, or its files cannot be copied.
    pub async fn take(nats: &Nats) -> Result<StoreCopy> {
        let home = scratch::dir("store")?;
        let runs = nats.process().is_running();
        if runs {
            nats.term().await?;
        }
        copy(&nats.store_dir(), &home.path().join("copy"))?;
        if runs {
            nats.restart().await?;
        }
        Ok(StoreCopy { home })
    }

    /// Stops the server if it runs, and puts the copy in place of what it has on disk. It has to be started afterwards.
    ///
    /// # Errors
    /// When the server cannot be stopped, or its files cannot be replaced.
    pub async fn put_back(&self, nats: &Nats) -> Result<()> {
        if nats.process().is_running() {
            nats.term().await?;
        }
        let store = nats.store_dir();
        fs::remove_dir_all(&store).map_err(Error::io(format!("remove {}", store.display())))?;
        copy(&self.home.path().join("copy"), &store)
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    crate::scratch::copy_folder(from, to, |_| Ok(())).map_err(Error::io(format!(
        "copy {} to {}",
        from.display(),
        to.display()
    )))
}
