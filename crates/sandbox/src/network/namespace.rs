//! Creates a network namespace with util-linux, and opens passages into it and out of it.
//!
//! A process with threads cannot enter a user namespace, so a [`Holder`](super::Holder) works inside on behalf of this one.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use sagamesh_testkit::{ChildProcess, Program, wait};
use tempfile::TempDir;

use super::holder::HOLDER_COMMAND;
use super::passage::{Forwarding, Half};

const READY_WITHIN: Duration = Duration::from_secs(60);
/// The socket on which the holder takes requests.
const CONTROL: &str = "control";

#[derive(Debug)]
pub(super) struct Namespace {
    /// The passages that last as long as the namespace.
    kept: Mutex<BTreeMap<SocketAddr, Passage>>,
    /// Numbers the files of the passages.
    passages: AtomicU64,
    holder: ChildProcess,
    /// Whether it belongs to a user namespace of its own, which anyone but root needs.
    has_own_users: bool,
    nsenter: PathBuf,
    sockets: TempDir,
}

/// Connects a port on one side of a namespace with the same port on the other side, until it is dropped.
#[derive(Debug)]
pub struct Passage {
    _outer_half: Forwarding,
    /// The holder keeps its half while this connection is open.
    _inner_half: UnixStream,
}

impl Namespace {
    /// The error says in a few words why this machine allows none.
    pub(super) async fn create() -> anyhow::Result<Self> {
        ensure!(cfg!(target_os = "linux"), "only Linux has network namespaces");
        match Self::start(false).await {
            Ok(namespace) => Ok(namespace),
            Err(_) => Self::start(true).await,
        }
    }

    async fn start(has_own_users: bool) -> anyhow::Result<Self> {
        let unshare = on_path("unshare")?;
        let nsenter = on_path("nsenter")?;
        let sockets = sagamesh_testkit::scratch::dir("network")?;
        let control = sockets.path().join(CONTROL);
        // The services keep their user, so their files keep their owner.
        let users: &[&str] = if has_own_users { &["--map-current-user", "--keep-caps"] } else { &[] };
        let own_program = std::env::current_exe().context("cannot find this program's own file")?;
        let holder = Program::new("network", unshare).arg("--net").args(users).arg(own_program);
        let holder = ChildProcess::spawn(holder.arg(HOLDER_COMMAND).arg(&control).current_dir("/"))?;
        let listens = wait::until("the sandbox's network", READY_WITHIN, || async {
            match UnixStream::connect(&control) {
                Err(error) if holder.is_running() => Err(error),
                connected => Ok(connected.is_ok()),
            }
        });
        ensure!(listens.await?, "{}", holder.log_tail(1).trim());

        let namespace =
            Self { kept: Mutex::default(), passages: AtomicU64::new(0), holder, has_own_users, nsenter, sockets };
        // A security policy may let a namespace be created, but not entered.
        let trial = ChildProcess::spawn(namespace.enclose(Program::new("nsenter", "true")))?;
        ensure!(trial.wait_exit(READY_WITHIN).await?.success(), "{}", trial.log_tail(1).trim());
        Ok(namespace)
    }

    /// The program keeps its process id, because `nsenter` replaces itself with it.
    pub(super) fn enclose(&self, program: Program) -> Program {
        let mut arguments = vec![format!("--target={}", self.holder.pid()), "--net".to_owned()];
        if self.has_own_users {
            arguments.extend(["--user", "--preserve-credentials"].map(str::to_owned));
        }
        program.started_by(&self.nsenter.to_string_lossy(), arguments)
    }

    pub(super) fn let_out(&self, address: SocketAddr) -> anyhow::Result<Passage> {
        let file = self.next_file();
        self.open(&Half::Exit { file: file.clone(), address }, &Half::Entrance { address, file })
    }

    pub(super) fn let_in(&self, address: SocketAddr) -> anyhow::Result<Passage> {
        let file = self.next_file();
        self.open(&Half::Entrance { address, file: file.clone() }, &Half::Exit { file, address })
    }

    /// Like [`let_out`](Self::let_out), for an address that several sandboxes may name.
    pub(super) fn keep_open(&self, address: SocketAddr) -> anyhow::Result<()> {
        if let Entry::Vacant(place) = self.kept.lock().unwrap_or_else(PoisonError::into_inner).entry(address) {
            place.insert(self.let_out(address)?);
        }
        Ok(())
    }

    fn next_file(&self) -> PathBuf {
        self.sockets.path().join(self.passages.fetch_add(1, Ordering::Relaxed).to_string())
    }

    fn open(&self, outer: &Half, inner: &Half) -> anyhow::Result<Passage> {
        let outer_half = outer.open()?;
        let mut control =
            UnixStream::connect(self.sockets.path().join(CONTROL)).context("the sandbox's network has ended")?;
        writeln!(control, "{}", serde_json::to_string(inner)?)?;
        let mut answer = String::new();
        BufReader::new(&control).read_line(&mut answer)?;
        ensure!(answer == "\n", "in the sandbox's network: {}", answer.trim());
        Ok(Passage { _outer_half: outer_half, _inner_half: control })
    }
}

/// The whole path of a program, because a service may have a `PATH` of its own.
fn on_path(program: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(program)).find(|file| file.is_file());
    Ok(std::path::absolute(found.with_context(|| format!("`{program}` of util-linux is not on the PATH"))?)?)
}
