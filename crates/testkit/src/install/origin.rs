//! The sources that a program can be installed from, and the choice among them.

use std::path::PathBuf;
use std::process::Command;

use crate::error::{Error, Result};

/// One source of one program.
pub(super) trait Origin {
    /// The program, if an earlier run has installed it.
    fn cached(&self) -> Option<PathBuf>;

    /// Whether this machine has the installer for this source.
    fn is_available(&self) -> bool {
        true
    }

    /// Installs the program into the cache. `why` explains why the machine's own versions were not used.
    fn install(&self, why: Option<&str>) -> Result<PathBuf>;
}

/// The program from the first origin that yields it. One that is in the cache goes first: a run then needs no network, and
/// a data directory keeps the PostgreSQL that made it.
pub(super) fn first(origins: &[&dyn Origin], why: Option<&str>) -> Result<PathBuf> {
    if let Some(program) = origins.iter().find_map(|origin| origin.cached()) {
        return Ok(program);
    }
    let mut failure = None;
    for origin in origins.iter().filter(|origin| origin.is_available()) {
        if let Some(earlier) = failure.take() {
            eprintln!("testkit: {earlier}; trying the next source");
        }
        match origin.install(why) {
            Ok(program) => return Ok(program),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.unwrap_or_else(|| Error::Unavailable("its installer, such as micromamba, is missing".to_owned())))
}

/// The one line that an installation prints.
pub(super) fn announce(product: &str, source: &str, why: Option<&str>) {
    let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
    eprintln!("testkit: installing {product} from {source} into the cache, once{why}");
}

/// Runs an installation step and returns its standard output. The error is the last line of its standard error.
pub(super) fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|_| format!("{} is missing", command.get_program().display()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(stderr.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error output").trim().to_owned())
}
