//! `dev --detach` and `dev stop`: start and stop a run in the background.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::state_dir::StateDir;
use client::target::DevRecord;
use rustix::process::{Pid, Signal, kill_process};
use sagamesh_testkit::{process, wait};
use tokio::process::{Child, Command};

use super::Dev;
use super::table::Table;

/// Long, because the first start installs the servers and builds the services.
const READY_WITHIN: Duration = Duration::from_secs(20 * 60);
/// Time for the services to drain and the servers to flush their data.
const STOPPED_WITHIN: Duration = Duration::from_secs(90);
/// The polling interval for the state directory.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Starts a run that outlives this process, and returns when it is ready.
pub(super) async fn start(dev: &Dev, state: &StateDir, is_persistent: bool, format: Format) -> anyhow::Result<Outcome> {
    // Load the project here too, so that an error in it gives this process the right exit code.
    let (project, _) = dev.project()?;
    if state.is_held()? {
        // Fail here with the lock error; the child would only write it to its log.
        state.lock().await?;
    }
    std::fs::create_dir_all(state.path()).with_context(|| format!("cannot make {}", state.path().display()))?;
    let log_path = state.path().join("dev.log");
    let log = File::create(&log_path).with_context(|| format!("cannot write {}", log_path.display()))?;
    let mut child = command(dev, state, is_persistent)?
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("cannot start the run in the background")?;
    let mut signals = Signals::new()?;
    let record = tokio::select! {
        record = ready(&mut child, state) => record,
        () = signals.end() => {
            end(child.id())?;
            child.wait().await?;
            return Ok(Outcome::No);
        }
    };
    match record? {
        Some(record) => format.print(&Table::new(record, state.logs(), &project))?,
        None => anyhow::bail!("the run did not come up:\n{}", std::fs::read_to_string(&log_path)?.trim_end()),
    }
    Ok(Outcome::Yes)
}

/// Waits for the run's record. Returns `None` if the run exits first.
async fn ready(child: &mut Child, state: &StateDir) -> anyhow::Result<Option<DevRecord>> {
    let deadline = tokio::time::Instant::now() + READY_WITHIN;
    while tokio::time::Instant::now() < deadline {
        if child.try_wait()?.is_some() {
            return Ok(None);
        }
        let record = state.running()?.filter(|record| child.id() == Some(record.pid));
        if record.is_some() {
            return Ok(record);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    end(child.id())?;
    anyhow::bail!("the run was not ready within {} minutes", READY_WITHIN.as_secs() / 60)
}

fn command(dev: &Dev, state: &StateDir, is_persistent: bool) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe().context("cannot find this program's own file")?);
    command.args(["dev", "--daemon", "--replicas", &dev.replicas.to_string()]);
    // A run without persistent data chooses its own state directory.
    command.env_remove("MESH_STATE_DIR");
    if is_persistent {
        command.arg("--state-dir").arg(state.path());
    }
    if let Some(seconds) = dev.seconds {
        command.args(["--seconds", &seconds.to_string()]);
    }
    if let Some(project) = &dev.project_dir {
        command.arg("--project").arg(project);
    }
    command.args(dev.without.iter().flat_map(|service| ["--without", service]));
    for folder in &dev.with.folders {
        command.arg("--with").arg(folder);
    }
    for folder in &dev.folders.dir {
        command.arg("--dir").arg(folder);
    }
    if dev.empty {
        command.arg("--empty");
    }
    if dev.no_build {
        command.arg("--no-build");
    }
    Ok(command)
}

/// Stops the run that owns the state directory, and returns when all its processes have exited.
pub(super) async fn stop(state: &StateDir) -> anyhow::Result<Outcome> {
    let Some(record) = state.running()? else {
        if state.is_held()? {
            return Err(Failure::usage("the run is still starting: try again when it is ready"));
        }
        say(format_args!("no run has its state in {}", state.path().display()));
        return Ok(Outcome::Yes);
    };
    // List the processes before signalling: orphans cannot be found once their parent has exited.
    let family = process::family(record.pid);
    end(Some(record.pid))?;
    let gone = wait::until("the end of the run", STOPPED_WITHIN, || async {
        let left: Vec<String> = family.iter().filter(|pid| process::is_alive(**pid)).map(u32::to_string).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("processes {}", left.join(", "))) }
    });
    gone.await?;
    say("stopped");
    Ok(Outcome::Yes)
}

/// Sends SIGTERM to a process. It is not an error if the process has already exited.
fn end(pid: Option<u32>) -> anyhow::Result<()> {
    let pid = pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    match pid.map(|pid| kill_process(pid, Signal::TERM)) {
        None | Some(Ok(()) | Err(rustix::io::Errno::SRCH)) => Ok(()),
        Some(Err(error)) => Err(error).context("cannot end the run"),
    }
}
