//! Injects disk faults into one server: slow flushes, failing flushes, or a full disk.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::account;
use crate::error::{Error, Result};
use crate::process::{ChildProcess, Program};
use crate::wait;

/// The timeout for the tracer to attach or detach.
const TRACER_LIMIT: Duration = Duration::from_secs(10);
/// How long a mount may take.
const MOUNT_LIMIT: Duration = Duration::from_secs(10);
/// The unit in which a disk is filled: one memory page.
const PAGE: [u8; 4_096] = [0; 4_096];

/// Delays or fails every flush of one process, its threads and its current and future children. Dropping it detaches from the
/// process at once.
#[derive(Debug)]
pub struct BadFlushes {
    tracer: ChildProcess,
}

impl BadFlushes {
    /// Delays each flush by `delay`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] names the command that installs the tracer; [`Error::Unusable`] shows why it could not attach.
    pub async fn slow(server: &ChildProcess, delay: Duration) -> Result<BadFlushes> {
        Self::attach(server, &format!("delay_exit={}", delay.as_micros())).await
    }

    /// Fails each flush with `EIO`, after the preceding writes have succeeded.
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
        if wait_for_output(&tracer, "attached", TRACER_LIMIT).await? {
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

    /// Detaches from the process.
    ///
    /// # Errors
    /// [`Error::NotReady`] when the tracer does not end.
    pub async fn detach(self) -> Result<()> {
        self.tracer.interrupt();
        self.tracer.wait_exit(TRACER_LIMIT).await.map(drop)
    }
}

/// A fixed-size disk in memory, mounted in its own namespace so that only one server sees it. It disappears when this value is
/// dropped or this process ends.
#[derive(Debug)]
pub struct SmallDisk {
    /// The process that keeps the namespace alive.
    holder: ChildProcess,
    directory: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk at `directory`, which is made if need be.
    pub(crate) async fn mount(directory: &Path, bytes: u64) -> Result<SmallDisk> {
        const MOUNT: &str = r#"mount -t tmpfs -o "size=$1" tmpfs "$2" && echo mounted && exec sleep infinity"#;
        fs::create_dir_all(directory).map_err(Error::io(format!("make {}", directory.display())))?;
        // A non-root user becomes root inside a user namespace.
        let own_users: &[&str] = if account::is_root() { &[] } else { &["--user", "--map-root-user"] };
        let program = Program::new("small-disk", "unshare").args(own_users.iter().copied());
        let program = program.args(["--mount", "sh", "-c", MOUNT, "sh"]).arg(bytes.to_string()).arg(directory);
        let holder = ChildProcess::spawn(program)?;
        if wait_for_output(&holder, "mounted", MOUNT_LIMIT).await? {
            return Ok(SmallDisk { holder, directory: directory.to_owned() });
        }
        if is_missing(&holder) {
            return Err(Error::Unavailable("unshare is missing: `apt-get install util-linux` installs it".to_owned()));
        }
        let why = holder.log_tail(1);
        Err(Error::Unusable(format!("a small disk cannot be mounted ({why}): run this as root, with CAP_SYS_ADMIN")))
    }

    /// The disk's path as the server sees it.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The disk's path as other processes see it.
    pub(crate) fn seen_from_outside(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.pid()));
        root.join(self.directory.strip_prefix("/").unwrap_or(&self.directory))
    }

    /// Wraps the program so that it runs in the disk's namespace.
    pub(crate) fn seen_by(&self, mut program: Program) -> Program {
        let namespaces = format!("/proc/{}/ns", self.holder.pid());
        let mut arguments = vec![format!("--mount={namespaces}/mnt")];
        if !account::is_root() {
            arguments.extend([format!("--user={namespaces}/user"), "--preserve-credentials".to_owned()]);
        } else if let Some(account) = program.take_account() {
            // Only root may enter the namespace, so switch to the program's account inside it.
            arguments.extend([format!("--setuid={}", account.uid), format!("--setgid={}", account.gid)]);
        }
        program.started_by("nsenter", arguments)
    }

    /// Fills all remaining space.
    ///
    /// # Errors
    /// [`Error::Io`] for any error other than a full disk.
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

    /// Frees the space that [`fill`](SmallDisk::fill) took.
    ///
    /// # Errors
    /// [`Error::Io`] when the disk was not filled.
    pub fn free(&self) -> Result<()> {
        fs::remove_file(self.filler()).map_err(Error::io("free a full disk"))
    }

    fn filler(&self) -> PathBuf {
        self.seen_from_outside().join("filler")
    }
}

/// Waits until a program prints `word`. Returns false if it exits first.
async fn wait_for_output(program: &ChildProcess, word: &str, limit: Duration) -> Result<bool> {
    let awaited = format!("{} to print \"{word}\"", program.name());
    let printed = wait::until(&awaited, limit, || async {
        match program.exit_status() {
            Some(_) => Ok(false),
            None if program.log_tail(usize::MAX).contains(word) => Ok(true),
            None => Err(program.log_tail(1)),
        }
    });
    Ok(printed.await?)
}

/// Whether the shell exited with "command not found".
fn is_missing(program: &ChildProcess) -> bool {
    program.exit_status().and_then(|status| status.code()) == Some(127)
}
