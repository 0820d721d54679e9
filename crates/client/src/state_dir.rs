//! The state directory of a `dev` run: a lock for one run at a time, and `dev.json` while it is ready.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::Failure;

use crate::target::DevRecord;

const RECORD: &str = "dev.json";
const LOCK: &str = "dev.lock";
/// How many times a held lock is retried, and the pause between attempts.
const LOCK_RETRIES: u32 = 10;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The state directory of a `dev` run.
#[derive(Debug, Clone)]
pub struct StateDir {
    path: PathBuf,
}

/// The lock on a state directory. It is released when the process ends, even by a crash.
#[derive(Debug)]
pub struct RunLock {
    _file: File,
    record: PathBuf,
}

impl StateDir {
    /// The directory at `path`, which need not exist.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// The state directory of a run without `--state-dir`, in the user's cache.
    ///
    /// # Errors
    /// A usage error when the user has no home directory.
    pub fn default_path() -> anyhow::Result<PathBuf> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let caches = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
        let caches =
            caches.ok_or_else(|| Failure::usage("there is no HOME to keep track of the run in: use --state-dir"))?;
        Self::in_caches(&caches)
    }

    /// Takes over the data of 0.5.0 and earlier, whose cache had another name.
    fn in_caches(caches: &Path) -> anyhow::Result<PathBuf> {
        let earlier = caches.join("event-mesh/dev");
        let path = caches.join("sagamesh/dev");
        if path.exists() || !earlier.exists() {
            return Ok(path);
        }
        // Its processes would lose their files.
        if earlier.join("dev.json").exists() {
            return Ok(earlier);
        }
        let moved = std::fs::create_dir_all(caches.join("sagamesh")).and_then(|()| std::fs::rename(&earlier, &path));
        moved.with_context(|| format!("cannot move {} to {}", earlier.display(), path.display()))?;
        Ok(path)
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of the services' logs.
    pub fn logs(&self) -> PathBuf {
        self.path.join("logs")
    }

    /// Locks the directory for a run, creating it if necessary.
    ///
    /// # Errors
    /// A usage error when another run holds it.
    pub async fn lock(&self) -> anyhow::Result<RunLock> {
        fs::create_dir_all(&self.path).with_context(|| format!("cannot make {}", self.path.display()))?;
        let file = self.lock_file(true)?;
        for attempt in 0.. {
            match file.try_lock() {
                Ok(()) => break,
                // `is_held` in another process takes the lock only briefly.
                Err(TryLockError::WouldBlock) if attempt < LOCK_RETRIES => tokio::time::sleep(LOCK_RETRY_DELAY).await,
                Err(TryLockError::WouldBlock) => return Err(taken(&self.path)),
                Err(TryLockError::Error(error)) => {
                    return Err(error).with_context(|| format!("cannot lock {}", self.path.display()));
                }
            }
        }
        let record = self.path.join(RECORD);
        // A run that was killed has left its record behind.
        let _ = fs::remove_file(&record);
        Ok(RunLock { _file: file, record })
    }

    /// Whether a run holds the lock, ready or not.
    ///
    /// # Errors
    /// When the lock file cannot be read.
    pub fn is_held(&self) -> anyhow::Result<bool> {
        if !self.path.join(LOCK).exists() {
            return Ok(false);
        }
        match self.lock_file(false)?.try_lock_shared() {
            Ok(()) => Ok(false),
            Err(TryLockError::WouldBlock) => Ok(true),
            Err(TryLockError::Error(error)) => Err(error).context("cannot look at the lock of the dev run"),
        }
    }

    /// The record of the run that is ready now.
    ///
    /// # Errors
    /// When the record cannot be read.
    pub fn running(&self) -> anyhow::Result<Option<DevRecord>> {
        let path = self.path.join(RECORD);
        if !path.exists() || !self.is_held()? {
            return Ok(None);
        }
        cli_base::json::read_json(&path).map(Some)
    }

    fn lock_file(&self, create: bool) -> anyhow::Result<File> {
        let path = self.path.join(LOCK);
        let file = File::options().create(create).read(true).append(true).open(&path);
        file.with_context(|| format!("cannot open {}", path.display()))
    }
}

fn taken(path: &Path) -> anyhow::Error {
    Failure::usage(format!(
        "a dev run has its state in {} already: end it with `meshctl dev stop`, or give this one its own --state-dir",
        path.display()
    ))
}

impl RunLock {
    /// Writes `dev.json` atomically, when the run becomes ready or changes.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn publish(&self, record: &DevRecord) -> anyhow::Result<()> {
        // It holds the passwords of the databases.
        crate::seeds::write_private(&self.record, format!("{}\n", serde_json::to_string_pretty(record)?).as_bytes())
    }
}

impl Drop for RunLock {
    fn drop(&mut self) {
        // If this fails, the next run removes the file.
        let _ = fs::remove_file(&self.record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_of_an_earlier_release_moves_once_its_run_has_stopped() {
        let caches = tempfile::tempdir().unwrap();
        let earlier = caches.path().join("event-mesh/dev");
        std::fs::create_dir_all(earlier.join("postgres")).unwrap();
        std::fs::write(earlier.join("dev.json"), "").unwrap();
        assert_eq!(StateDir::in_caches(caches.path()).unwrap(), earlier);
        std::fs::remove_file(earlier.join("dev.json")).unwrap();
        assert_eq!(StateDir::in_caches(caches.path()).unwrap(), caches.path().join("sagamesh/dev"));
        assert!(caches.path().join("sagamesh/dev/postgres").is_dir() && !earlier.exists());
    }
}
