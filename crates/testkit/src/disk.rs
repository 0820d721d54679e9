//! Disks that go wrong, seen from one server: slow, failing, or full.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::account;
use crate::error::{Error, Result};
use crate::process::{ChildProcess, Program};
use crate::wait;

/// How long the tracer may take to attach, and to let go.
const TRACER_LIMIT: Duration = Duration::from_secs(10);
/// How long a mount may take.
const MOUNT_LIMIT: Duration = Duration::from_secs(10);
/// What a disk is filled with, at a time: a page of memory.
const PAGE: [u8; 4_096] = [0; 4_096];

/// Spoils every flush of one process, of all its threads, and of all that it has made and will make, for as long as it is there.
/// Dropping it lets go of the process at once.
#[derive(Debug)]
pub struct BadFlushes {
    tracer: ChildProcess,
}

impl BadFlushes {
    /// Each takes so much longer.
    ///
    /// # Errors
    /// [`Error::Unavailable`] names the command that installs the tracer; [`Error::Unusable`] shows why it was not admitted.
    pub async fn slow(server: &ChildProcess, delay: Duration) -> Result<BadFlushes> {
        Self::attach(server, &format!("delay_exit={}", delay.as_micros())).await
    }

    /// Each fails with `EIO`, after the writes before it have succeeded.
    ///
    /// # Errors
    /// Those of [`slow`](BadFlushes::slow).
    pub async fn failing(server: &ChildProcess) -> Result<BadFlushes> {
        Self::attach(server, "error=EIO").await
    }

    async fn attach(server: &ChildProcess, fault: &str) -> Result<BadFlushes> {
        let inject = format!("inject=fsync,fdatasync:{fault}");
        let program = Program::new("strace", "strace").args(["-f", "-e", "trace=fsync,fdatasync", "-e", &inject, "-p"]);
        let pids = std::iter::once(server.pid().to_string()).chain(server.children());
        let tracer = ChildProcess::spawn(program.args([pids.collect::<Vec<_>>().join(",")]))?;
        if says(&tracer, "attached", TRACER_LIMIT).await? {
            return Ok(BadFlushes { tracer });
        }
        if is_missing(&tracer) {
            return Err(Error::Unavailable("strace is missing: `apt-get install strace` installs it".to_owned()));
        }
        Err(Error::Unusable(format!("strace cannot trace {}: {}", server.name(), tracer.log_tail(3))))
    }

    /// Whether a flush has failed so far.
    pub fn has_failed(&self) -> bool {
        self.tracer.log_tail(usize::MAX).contains("(INJECTED)")
    }

    /// Lets go of the process.
    ///
    /// # Errors
    /// [`Error::NotReady`] when the tracer does not end.
    pub async fn detach(self) -> Result<()> {
        self.tracer.interrupt();
        self.tracer.wait_exit(TRACER_LIMIT).await.map(drop)
    }
}

/// A disk of a fixed size, in memory, that one server sees and no other process: it is mounted in a namespace of its own, and
/// gone when this value is, or this process.
#[derive(Debug)]
pub struct SmallDisk {
    /// Lives in the namespace, and keeps it.
    holder: ChildProcess,
    directory: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk at `directory`, which is made if need be.
    pub(crate) async fn mount(directory: &Path, bytes: u64) -> Result<SmallDisk> {
        const MOUNT: &str = r#"mount -t tmpfs -o "size=$1" tmpfs "$2" && echo mounted && exec sleep infinity"#;
        fs::create_dir_all(directory).map_err(Error::io(format!("make {}", directory.display())))?;
        // Who is not root becomes so within a namespace of users.
        let own_users: &[&str] = if account::is_root() { &[] } else { &["--user", "--map-root-user"] };
        let program = Program::new("small-disk", "unshare").args(own_users.iter().copied());
        let program = program.args(["--mount", "sh", "-c", MOUNT, "sh"]).arg(bytes.to_string()).arg(directory);
        let holder = ChildProcess::spawn(program)?;
        if says(&holder, "mounted", MOUNT_LIMIT).await? {
            return Ok(SmallDisk { holder, directory: directory.to_owned() });
        }
        if is_missing(&holder) {
            return Err(Error::Unavailable("unshare is missing: `apt-get install util-linux` installs it".to_owned()));
        }
        let why = holder.log_tail(1);
        Err(Error::Unusable(format!("a small disk cannot be mounted ({why}): run this as root, with CAP_SYS_ADMIN")))
    }

    /// Where the server finds the disk.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Where everybody else does.
    pub(crate) fn seen_from_outside(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.pid()));
        root.join(self.directory.strip_prefix("/").unwrap_or(&self.directory))
    }

    /// The program, run where it sees the disk.
    pub(crate) fn seen_by(&self, mut program: Program) -> Program {
        let namespaces = format!("/proc/{}/ns", self.holder.pid());
        let mut arguments = vec![format!("--mount={namespaces}/mnt")];
        if !account::is_root() {
            arguments.extend([format!("--user={namespaces}/user"), "--preserve-credentials".to_owned()]);
        } else if let Some(account) = program.take_account() {
            // Only root may enter: whoever the program is to run as, it becomes inside.
            arguments.extend([format!("--setuid={}", account.uid), format!("--setgid={}", account.gid)]);
        }
        program.started_by("nsenter", arguments)
    }

    /// Takes all the room that is left.
    ///
    /// # Errors
    /// [`Error::Io`] when something else than a full disk is in the way.
    pub fn fill(&self) -> Result<()> {
        let filler = self.filler();
        let attempt = || Error::io(format!("fill {}", filler.display()));
        let mut file = File::options().create(true).append(true).open(&filler).map_err(attempt())?;
        loop {
            match file.write(&PAGE) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(attempt()(error)),
            }
        }
    }

    /// Gives the room back that [`fill`](SmallDisk::fill) took.
    ///
    /// # Errors
    /// [`Error::Io`] when there is nothing to give back.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.filler()).map_err(Error::io("free a full disk"))
    }

    fn filler(&self) -> PathBuf {
        self.seen_from_outside().join("filler")
    }
}

/// Waits until a program says a word; not, when it ends before.
async fn says(program: &ChildProcess, word: &str, limit: Duration) -> Result<bool> {
    let awaited = format!("{} to say \"{word}\"", program.name());
    let said = wait::until(&awaited, limit, || async {
        match program.exit_status() {
            Some(_) => Ok(false),
            None if program.log_tail(usize::MAX).contains(word) => Ok(true),
            None => Err(program.log_tail(1)),
        }
    });
    Ok(said.await?)
}

/// What the shell says about a program that is not there.
fn is_missing(program: &ChildProcess) -> bool {
    program.exit_status().and_then(|status| status.code()) == Some(127)
}
