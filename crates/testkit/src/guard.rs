//! The guard: a shell that outlives this process and cleans up after it.
//!
//! `Drop` does not run when a test is killed, and a parent-death signal follows the *thread* that forked, which the test
//! harness ends long before the process. A pipe has neither flaw: it closes whenever and however this process ends.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use rustix::process::{Pid, Signal};

use crate::account;
use crate::error::{Error, Result};

/// The program of the guard.
const SCRIPT: &str = include_str!("guard.sh");

/// Containers often have 64 MiB, which is too little.
const MEMORY_MIN_BYTES: u64 = 2 << 30;

/// The guard of this process; started with the first child or scratch directory.
static GUARD: Mutex<Option<Guard>> = Mutex::new(None);

struct Guard {
    /// The guard waits for this pipe to close. Only the kernel closes it, when this process ends.
    pipe: ChildStdin,
    /// Made when they are first asked for, so that a deployed service needs no writable directory.
    scratch: Option<Scratch>,
}

/// The directories that are removed when this process ends, however it ends.
#[derive(Clone)]
pub(crate) struct Scratch {
    /// In the temporary directory.
    pub(crate) disk: PathBuf,
    /// In memory, where there is enough of it: for files that need not survive even a crash of the machine.
    pub(crate) memory: Option<PathBuf>,
}

/// The scratch directories of this process.
pub(crate) fn scratch() -> Result<Scratch> {
    with(Guard::scratch).map_err(Error::io("start the guard that removes scratch directories"))
}

/// Registers `pid` to be ended when this process ends: by `signal`, and shortly after by SIGKILL to its process group.
pub(crate) fn hold(pid: Pid, signal: Signal) -> Result<()> {
    let signal = if signal == Signal::QUIT { "QUIT" } else { "KILL" };
    with(|guard| guard.pipe.write_all(format!("hold {} {signal}\n", pid.as_raw_nonzero()).as_bytes()))
        .map_err(Error::io("register a child with the guard"))
}

/// Forgets `pid`, which was reaped.
pub(crate) fn free(pid: Pid) {
    if let Some(guard) = GUARD.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
        // A guard that is gone has nothing to forget.
        let _ = guard.pipe.write_all(format!("free {}\n", pid.as_raw_nonzero()).as_bytes());
    }
}

fn with<T>(act: impl FnOnce(&mut Guard) -> io::Result<T>) -> io::Result<T> {
    let mut slot = GUARD.lock().unwrap_or_else(PoisonError::into_inner);
    match slot.as_mut() {
        Some(guard) => act(guard),
        None => act(slot.insert(Guard::start()?)),
    }
}

impl Guard {
    fn start() -> io::Result<Guard> {
        // In a variable, the script does not fill the list of processes.
        let mut shell = Command::new("sh")
            .args(["-c", r#"eval "$GUARD""#, "guard"])
            .env("GUARD", SCRIPT)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let pipe = shell.stdin.take().ok_or_else(|| io::Error::other("the guard has no standard input"))?;
        Ok(Guard { pipe, scratch: None })
    }

    fn scratch(&mut self) -> io::Result<Scratch> {
        if let Some(scratch) = &self.scratch {
            return Ok(scratch.clone());
        }
        let base = temporary();
        // The guard reads lines, and would remove the directory that the first one names.
        if base.as_os_str().as_bytes().contains(&b'\n') {
            return Err(io::Error::other("the path of the temporary directory has a line break"));
        }
        let disk = scratch_in(&base)?;
        let memory = roomy_memory().and_then(|memory| scratch_in(memory).ok());
        for directory in std::iter::once(&disk).chain(&memory) {
            self.pipe.write_all(&[b"remove ", directory.as_os_str().as_bytes(), b"\n"].concat())?;
        }
        Ok(self.scratch.insert(Scratch { disk, memory }).clone())
    }
}

fn scratch_in(base: &Path) -> io::Result<PathBuf> {
    let scratch = tempfile::Builder::new().prefix("sagamesh-").tempdir_in(base)?.keep();
    // The account that runs PostgreSQL for root passes through here to its own directory.
    let mode = if account::is_root() { 0o711 } else { 0o700 };
    fs::set_permissions(&scratch, Permissions::from_mode(mode))?;
    Ok(scratch)
}

/// The temporary directory, or `/tmp` where the account that runs PostgreSQL for root could not enter it.
fn temporary() -> PathBuf {
    let chosen = std::env::temp_dir();
    if account::is_root() && !account::anyone_may_enter(&chosen) { Path::new("/tmp").to_owned() } else { chosen }
}

/// Where Linux keeps files in memory, if there is room for a server and some hundred databases.
fn roomy_memory() -> Option<&'static Path> {
    let memory = Path::new("/dev/shm");
    let space = rustix::fs::statvfs(memory).ok()?;
    (space.f_bavail.saturating_mul(space.f_frsize) >= MEMORY_MIN_BYTES).then_some(memory)
}
