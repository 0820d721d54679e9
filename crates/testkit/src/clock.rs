//! Skews the wall clock of one running program, through the preloaded library in `clock.c`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::{Error, Result};
use crate::process::Program;

/// A clock that is correct until it is [skewed](AdjustableClock::put), for programs that get the time from the C library.
#[derive(Debug)]
pub struct AdjustableClock {
    library: PathBuf,
    /// The symbolic link whose target is the offset.
    file: PathBuf,
}

impl AdjustableClock {
    /// How the name of the preloaded library ends.
    pub const LIBRARY_EXTENSION: &str = "clock.so";

    /// Creates a clock that stores its offset in this file, and its library beside it.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when `cc` cannot compile the library; those of [`put`](AdjustableClock::put).
    pub fn new(file: PathBuf) -> Result<AdjustableClock> {
        let library = file.with_extension(Self::LIBRARY_EXTENSION);
        compile(&library)?;
        let clock = AdjustableClock { library, file };
        clock.put(0)?;
        Ok(clock)
    }

    /// Sets the offset in seconds. Every process sees it at once.
    ///
    /// # Errors
    /// [`Error::Io`] when its file cannot be written.
    pub fn put(&self, seconds_ahead: i64) -> Result<()> {
        // Rename, so that a reader always finds a link.
        let next = self.file.with_extension("next");
        symlink(seconds_ahead.to_string(), &next)
            .and_then(|()| fs::rename(&next, &self.file))
            .map_err(Error::io("put a clock"))
    }

    /// Makes the program use this clock. Sleeps and timeouts still use the monotonic clock, as when a machine's time is set.
    pub fn given_to(&self, program: Program) -> Program {
        program.env("LD_PRELOAD", &self.library).env("CLOCK_OFFSET_LINK", &self.file)
    }
}

fn compile(library: &Path) -> Result<()> {
    let source = library.with_extension("c");
    fs::write(&source, include_str!("clock.c")).map_err(Error::io("write the source of a clock"))?;
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(library).arg(&source).output();
    let compiled =
        compiled.map_err(|error| Error::Unavailable(format!("a clock needs the C compiler `cc`: {error}")))?;
    if !compiled.status.success() {
        let errors = String::from_utf8_lossy(&compiled.stderr);
        return Err(Error::Unavailable(format!("`cc` cannot compile {}: {errors}", source.display())));
    }
    // The program may run as another user.
    fs::set_permissions(library, Permissions::from_mode(0o755)).map_err(Error::io("share a clock"))
}
