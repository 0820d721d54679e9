//! The clock that one program goes by, and that can be put wrong while it runs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::error::{Error, Result};
use crate::process::Program;

/// What answers for the time instead of the kernel, below the directory of an architecture: the build that bears threads.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// A clock that is right until it is [put](AdjustableClock::put) wrong, for programs that ask the C library for the time.
#[derive(Debug)]
pub struct AdjustableClock {
    library: PathBuf,
    /// How far it is ahead.
    file: PathBuf,
}

impl AdjustableClock {
    /// Keeps what the clock says in this file.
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

    /// Puts it wrong by so many seconds; every process sees it within two.
    ///
    /// # Errors
    /// [`Error::Io`] when its file cannot be written.
    pub fn put(&self, seconds_ahead: i64) -> Result<()> {
        // Nobody reads half of a number, and the program may run as somebody else.
        let next = self.file.with_extension("next");
        fs::write(&next, format!("{seconds_ahead:+}\n"))
            .and_then(|()| fs::set_permissions(&next, Permissions::from_mode(0o644)))
            .and_then(|()| fs::rename(&next, &self.file))
            .map_err(Error::io("put a clock"))
    }

    /// The program, going by this clock. Pauses and time-outs are measured by another, as on a machine whose clock is set.
    pub fn given_to(&self, program: Program) -> Program {
        program
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", &self.file)
            .env("FAKETIME_CACHE_DURATION", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    }
}
