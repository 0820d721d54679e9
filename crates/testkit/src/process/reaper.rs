//! Reaps each child on its own thread, so that no signal is sent to a pid that another process has reused.

use std::process::{Child, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions};
use tokio::sync::watch;

use super::tree;
use crate::guard;

/// How long the reaper pauses before it asks again about a stopped child.
const STOPPED_PAUSE: Duration = Duration::from_millis(10);
/// How often the reaper looks for the rest of a group that drains.
const GROUP_PAUSE: Duration = Duration::from_millis(50);

/// Waits for one child on a thread, and publishes its exit status.
#[derive(Debug)]
pub(super) struct Reaper {
    pid: Pid,
    /// `Some` once the child is reaped, after which its pid may be reused.
    status: Mutex<Option<ExitStatus>>,
    reaped: Condvar,
    announced: watch::Sender<Option<ExitStatus>>,
}

impl Reaper {
    pub(super) fn start(pid: Pid, child: Child, group_grace: Option<Duration>) -> std::io::Result<Arc<Reaper>> {
        let reaper = Arc::new(Reaper {
            pid,
            status: Mutex::new(None),
            reaped: Condvar::new(),
            announced: watch::Sender::new(None),
        });
        let thread = Arc::clone(&reaper);
        std::thread::Builder::new().name(format!("reaper-{pid}")).spawn(move || thread.run(child, group_grace))?;
        Ok(reaper)
    }

    fn run(&self, mut child: Child, group_grace: Option<Duration>) {
        // Wait without reaping, then reap under the lock: until then the pid still belongs to the child.
        let is_killed = loop {
            match rustix::process::waitid(WaitId::Pid(self.pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
                Err(rustix::io::Errno::INTR) => {}
                // macOS also reports a child that has only stopped, and goes on reporting it.
                Ok(Some(status)) if status.stopped() || status.continued() => std::thread::park_timeout(STOPPED_PAUSE),
                Ok(Some(status)) => break status.terminating_signal() == Some(Signal::KILL.as_raw()),
                _ => break true,
            }
        };
        if let Some(grace) = group_grace.filter(|_| !is_killed) {
            self.drain_group(grace);
        }
        let mut status = self.lock();
        let _ = rustix::process::kill_process_group(self.pid, Signal::KILL);
        // `wait` fails only if the child was reaped elsewhere; then there is no status to report.
        *status = Some(child.wait().unwrap_or_default());
        guard::free(self.pid);
        self.announced.send_replace(*status);
        self.reaped.notify_all();
    }

    fn drain_group(&self, grace: Duration) {
        let _ = rustix::process::kill_process_group(self.pid, Signal::TERM);
        let begun = Instant::now();
        while tree::has_members(self.pid) && begun.elapsed() < grace {
            std::thread::park_timeout(GROUP_PAUSE);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<ExitStatus>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn status(&self) -> Option<ExitStatus> {
        *self.lock()
    }

    /// Sends `signal` unless the child has ended. SIGKILL also reaches its group, which may still drain.
    pub(super) fn signal(&self, signal: Signal) {
        let status = self.lock();
        if status.is_some() {
            return;
        }
        // The child is ours and exists, if only as a zombie, so this cannot fail.
        let _ = rustix::process::kill_process(self.pid, signal);
        if signal == Signal::KILL {
            let _ = rustix::process::kill_process_group(self.pid, signal);
        }
    }

    /// Blocks until the child has ended, at most `limit`; whether it has.
    pub(super) fn block_until_reaped(&self, limit: Duration) -> bool {
        let (status, _) = self
            .reaped
            .wait_timeout_while(self.lock(), limit, |status| status.is_none())
            .unwrap_or_else(PoisonError::into_inner);
        status.is_some()
    }

    /// Waits until the child has ended.
    pub(super) async fn ended(&self) -> ExitStatus {
        let mut announced = self.announced.subscribe();
        // The guard of the watched value must not live across an await: the future is sent to other threads.
        let status = announced.wait_for(Option::is_some).await.map(|status| *status);
        match status {
            Ok(status) => status.unwrap_or_default(),
            // The sender lives in `self`.
            Err(_) => std::future::pending().await,
        }
    }
}
