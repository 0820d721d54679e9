//! Makes a source file look modified to Cargo for one compilation.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;

/// A source file whose modification time was set to now. Restoring the time spares other builds a recompilation.
#[derive(Debug)]
pub(super) struct Touched {
    path: PathBuf,
    before: SystemTime,
    now: SystemTime,
}

impl Touched {
    /// Rewrites the file with the same content.
    pub(super) fn new(path: &Path) -> anyhow::Result<Self> {
        let touch = || {
            let before = fs::metadata(path)?.modified()?;
            fs::write(path, fs::read(path)?)?;
            Ok(Self { path: path.to_owned(), before, now: fs::metadata(path)?.modified()? })
        };
        touch().map_err(|error: std::io::Error| error).with_context(|| format!("cannot touch {}", path.display()))
    }

    /// Restores the modification time, unless the file was edited in the meantime.
    pub(super) fn restore(self) -> anyhow::Result<()> {
        let restore = || {
            let file = File::options().append(true).open(&self.path)?;
            if file.metadata()?.modified()? == self.now {
                file.set_modified(self.before)?;
            }
            std::io::Result::Ok(())
        };
        restore().with_context(|| format!("cannot restore the time of {}", self.path.display()))
    }
}
