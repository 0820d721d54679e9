//! The logs of the service processes, kept when a test fails.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use tempfile::TempDir;

use super::Bed;

/// A temporary directory with one log file per replica. It is removed with the shop, or at the latest when the test process
/// exits. A shop that did not pass its checks leaves a copy.
#[derive(Debug)]
pub(super) struct Logs {
    name: String,
    directory: TempDir,
    bed: Bed,
    forget: AtomicBool,
}

impl Logs {
    pub(super) fn create(bed: Bed, name: &str) -> Result<Logs> {
        let directory = sagamesh_testkit::scratch::dir(name)?;
        Ok(Logs { name: name.to_owned(), directory, bed, forget: AtomicBool::new(false) })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn file(&self, process: &str) -> PathBuf {
        self.directory.path().join(format!("{process}.log"))
    }

    /// Prevents the logs from being copied on drop.
    pub(super) fn forget_on_drop(&self) {
        self.forget.store(true, Ordering::Relaxed);
    }

    /// Copies the logs to a directory that outlives the tests.
    fn keep(&self) -> std::io::Result<PathBuf> {
        let kept = tempfile::Builder::new().prefix(&format!("{}-", self.name)).tempdir_in(self.bed.directory)?.keep();
        self.copy_to(&kept)?;
        Ok(kept)
    }

    /// Copies the logs into a directory.
    pub(super) fn copy_to(&self, target: &Path) -> std::io::Result<()> {
        for entry in std::fs::read_dir(self.directory.path())? {
            let file = entry?.path();
            std::fs::copy(&file, target.join(file.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        if self.forget.load(Ordering::Relaxed) {
            return;
        }
        let kept = self.keep();
        let place =
            kept.as_deref().map_or_else(|error| format!("lost: {error}"), |path: &Path| path.display().to_string());
        eprintln!("the logs of the services of `{}`: {place}", self.name);
    }
}
