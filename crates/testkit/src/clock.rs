//! Skews the wall clock of one running program, using libfaketime.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::error::{Error, Result};
use crate::process::Program;

/// The thread-safe build of libfaketime, relative to an architecture's library directory.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// A clock that is correct until it is [skewed](AdjustableClock::put), for programs that get the time from the C library.
#[derive(Debug)]
pub struct AdjustableClock {
    library: PathBuf,
    /// The file that holds the offset.
    file: PathBuf,
}

impl AdjustableClock {
    /// Creates a clock that stores its offset in this file.
    ///
    /// # Errors
    /// [`Error::Unavailable`] names the command that installs libfaketime; those of [`put`](AdjustableClock::put).
    pub fn new(file: PathBuf) -> Result<AdjustableClock> {
        let architectures = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let library = architectures.map(|found| found.path().join(LIBRARY)).find(|library| library.is_file());
        let library = library.ok_or_else(|| {
            Error::Unavailable("libfaketime is missing: `apt-get install libfaketime` installs it".to_owned())
        })?;
        let clock = AdjustableClock { library, file };
        clock.put(0)?;
        Ok(clock)
    }

    /// Sets the offset in seconds. Every process sees it within two seconds.
    ///
    /// # Errors
    /// [`Error::Io`] when its file cannot be written.
    pub fn put(&self, seconds_ahead: i64) -> Result<()> {
        // Rename, so that no reader sees a partial number. World-readable, because the program may run as another user.
        let next = self.file.with_extension("next");
        fs::write(&next, format!("{seconds_ahead:+}\n"))
            .and_then(|()| fs::set_permissions(&next, Permissions::from_mode(0o644)))
            .and_then(|()| fs::rename(&next, &self.file))
            .map_err(Error::io("put a clock"))
    }

    /// Makes the program use this clock. Sleeps and timeouts still use the monotonic clock, as when a machine's time is set.
    pub fn given_to(&self, program: Program) -> Program {
        program
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }
}
