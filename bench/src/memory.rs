//! How much memory processes hold while something else goes on.

use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinHandle;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Watches processes until it is asked for the most that each held.
pub(crate) struct Peaks {
    stop: tokio::sync::oneshot::Sender<()>,
    watching: JoinHandle<anyhow::Result<Vec<(String, f64)>>>,
}

impl Peaks {
    pub(crate) fn of(processes: Vec<(String, u32)>) -> Self {
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let watching = tokio::spawn(async move {
            let mut peaks: Vec<(String, f64)> = processes.iter().map(|(name, _)| (name.clone(), 0.0)).collect();
            loop {
                for ((_, pid), (_, peak)) in processes.iter().zip(&mut peaks) {
                    *peak = resident(*pid)?.max(*peak);
                }
                if tokio::time::timeout(LOOK_EVERY, &mut stopped).await.is_ok() {
                    return Ok(peaks);
                }
            }
        });
        Self { stop, watching }
    }

    /// MiB for each process by its name.
    pub(crate) async fn taken(self) -> anyhow::Result<Vec<(String, f64)>> {
        // It fails only when the watch has failed, which is told next.
        let _ = self.stop.send(());
        self.watching.await?
    }
}

/// The resident memory of a process in MiB.
pub(crate) fn resident(pid: u32) -> anyhow::Result<f64> {
    status(&pid.to_string(), "VmRSS:")
}

/// The most that this process has ever held, in MiB.
pub(crate) fn peak() -> anyhow::Result<f64> {
    status("self", "VmHWM:")
}

/// The same of another process.
pub(crate) fn peak_of(pid: u32) -> anyhow::Result<f64> {
    status(&pid.to_string(), "VmHWM:")
}

fn status(process: &str, what: &str) -> anyhow::Result<f64> {
    let path = format!("/proc/{process}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}: has it ended?"))?;
    let found = status.lines().find_map(|line| line.strip_prefix(what));
    let kib: f64 = found.with_context(|| format!("{path} has no {what}"))?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1_024.0)
}
