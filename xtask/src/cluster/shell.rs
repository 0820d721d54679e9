//! Runs commands as a reader of the docs would: in Bash, in a folder with a release's files, with a clean environment.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

/// The working directory. It is outside the checkout, whose `mesh.toml` would be found otherwise. The namespaces have their own `/run`.
pub(super) const DESK: &str = "/run/desk";
/// Longer than any `--timeout` in `docs/install/`.
const COMMAND_MAX: Duration = Duration::from_secs(660);
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The polling interval. Each poll starts a process, and the node needs the CPU.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Shell {
    path: OsString,
    pub(super) state: PathBuf,
    pub(super) logs: PathBuf,
    /// The working directory.
    pub(super) desk: PathBuf,
    started: Instant,
    count: Cell<u32>,
}

/// A script that runs until this is dropped.
pub(super) struct Running {
    child: Child,
    group: Option<Pid>,
    script: String,
    out: PathBuf,
    err: PathBuf,
    transcript: PathBuf,
}

/// How a script ended.
pub(super) struct Ended {
    pub(super) succeeded: bool,
    pub(super) out: String,
    pub(super) err: String,
}

impl Shell {
    pub(super) fn new(path: OsString, state: &Path, logs: &Path) -> anyhow::Result<Self> {
        let desk = PathBuf::from(DESK);
        for folder in [&desk, &state.join("home"), &state.join("output")] {
            fs::create_dir_all(folder)?;
        }
        Ok(Self { path, state: state.into(), logs: logs.into(), desk, started: Instant::now(), count: Cell::new(0) })
    }

    /// Reports progress.
    pub(super) fn passed(&self, what: &str) {
        println!("{:>4} s  {what}", self.started.elapsed().as_secs());
    }

    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", &self.path).env("HOME", self.state.join("home")).env("STATE", &self.state);
        // The page's first block sets this for the others.
        command.env("version", env!("CARGO_PKG_VERSION"));
        command.env("KUBECONFIG", self.state.join("kubeconfig")).stdin(Stdio::null());
        command
    }

    /// Output goes to files: a command in the background would keep a pipe open.
    pub(super) fn start(&self, script: &str) -> anyhow::Result<Running> {
        self.count.set(self.count.get() + 1);
        let [out, err] = ["out", "err"].map(|kind| self.state.join(format!("output/{}.{kind}", self.count.get())));
        let mut bash = self.command("bash");
        bash.args(["-euo", "pipefail", "-c", &format!("{script}\nwait")]).current_dir(&self.desk).process_group(0);
        let child = bash.stdout(File::create(&out)?).stderr(File::create(&err)?).spawn().context("cannot run bash")?;
        let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        Ok(Running {
            child,
            group,
            script: script.trim().to_owned(),
            out,
            err,
            transcript: self.logs.join("commands.log"),
        })
    }

    pub(super) async fn attempt(&self, script: &str) -> anyhow::Result<Ended> {
        self.start(script)?.end().await
    }

    /// The standard output of a script that has to succeed.
    pub(super) async fn run(&self, script: &str) -> anyhow::Result<String> {
        let Ended { succeeded, out, err } = self.attempt(script).await?;
        ensure!(succeeded, "this failed:\n{}\n{out}{err}", script.trim());
        Ok(out)
    }

    pub(super) async fn json(&self, script: &str) -> anyhow::Result<Value> {
        serde_json::from_str(&self.run(script).await?).with_context(|| format!("no JSON from {script}"))
    }

    /// Repeats a script until it succeeds and its output satisfies `holds`.
    pub(super) async fn until(&self, script: &str, holds: impl Fn(&str) -> bool) -> anyhow::Result<String> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let Ended { succeeded, out, err } = self.attempt(script).await?;
            if succeeded && holds(&out) {
                return Ok(out);
            }
            if Instant::now() > deadline {
                bail!("timed out after {} s waiting for:\n{}\n{out}{err}", WAIT_MAX.as_secs(), script.trim());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts a block of `kubectl port-forward`, and waits until it listens on these ports.
    pub(super) async fn forward(&self, block: &str, ports: &[u16]) -> anyhow::Result<Running> {
        let running = self.start(block)?;
        let listens = |out: &str| ports.iter().all(|port| out.contains(&format!("127.0.0.1:{port} ")));
        self.until(&format!("cat '{}' '{}'", running.out.display(), running.err.display()), listens).await?;
        Ok(running)
    }

    /// Creates Kubernetes objects.
    pub(super) async fn create(&self, objects: &[Value]) -> anyhow::Result<()> {
        let list = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": objects });
        fs::write(self.state.join("objects.json"), list.to_string())?;
        self.run(r#"kubectl create --filename "$STATE/objects.json""#).await.map(drop)
    }
}

impl Running {
    /// Sends SIGINT, as Ctrl-C does.
    pub(super) fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    fn signal(&self, signal: Signal) {
        // It may have ended already.
        let _ = self.group.map(|group| kill_process_group(group, signal));
    }

    pub(super) async fn end(mut self) -> anyhow::Result<Ended> {
        let status = timeout(COMMAND_MAX, self.child.wait()).await;
        let [out, err] = [&self.out, &self.err].map(|file| fs::read_to_string(file).unwrap_or_default());
        let mut transcript = File::options().create(true).append(true).open(&self.transcript)?;
        writeln!(transcript, "$ {}\n{out}{err}", self.script)?;
        let status = status.with_context(|| format!("this timed out:\n{}\n{out}{err}", self.script))??;
        // The process group id may now be reused, so it must not be signalled on drop.
        self.group = None;
        Ok(Ended { succeeded: status.success(), out, err })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
