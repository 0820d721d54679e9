//! Samples the thread states of nats-server during a measurement. If the server is never idle, the client is not the bottleneck.

use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::anyhow;

use crate::cores;

/// The sampling interval: long enough to cost little, and out of step with the timers of the relay and the benchmark.
const PAUSE: Duration = Duration::from_millis(37);

/// The state of the servers at one moment: the first variant that applies to any of their threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Disk,
    Runnable,
    Idle,
}

impl State {
    /// Derives the state from field 3 of each thread's `proc_pid_stat(5)`.
    fn of(threads: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let of_one = |stat: &str| match cores::name_and_fields(stat).and_then(|(_, mut fields)| fields.next()) {
            Some("D") => Self::Disk,
            Some("R") => Self::Runnable,
            _ => Self::Idle,
        };
        threads.into_iter().map(|stat| of_one(stat.as_ref())).min().unwrap_or(Self::Idle)
    }
}

/// Samples on its own thread, because an async task would sample only when the relay yields.
pub(crate) struct Occupancy {
    stop: Sender<()>,
    samples: JoinHandle<[u32; 3]>,
}

impl Occupancy {
    /// The labels of the states.
    pub(crate) const NAMES: [&str; 3] = ["waits for the disk", "runs or waits for a core", "has nothing to do"];

    pub(crate) fn watch() -> anyhow::Result<Self> {
        let is_server = |stat: &str| matches!(cores::name_and_fields(stat), Some(("nats-server", _)));
        let servers = cores::processes()?.filter(|(_, stat)| is_server(stat));
        let servers: Vec<PathBuf> = servers.map(|(pid, _)| format!("/proc/{pid}/task").into()).collect();
        anyhow::ensure!(!servers.is_empty(), "no process is called nats-server");
        let (stop, stopped) = mpsc::channel();
        let samples = std::thread::spawn(move || {
            let mut samples = [0; 3];
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                // Threads may exit at any time, so ignore read errors.
                let threads = servers.iter().flat_map(std::fs::read_dir).flatten().flatten();
                let stats = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
                samples[State::of(stats) as usize] += 1;
            }
            samples
        });
        Ok(Self { stop, samples })
    }

    /// Stops sampling, and returns each state's percentage in the order of [`Occupancy::NAMES`].
    pub(crate) fn finish(self) -> anyhow::Result<[f64; 3]> {
        drop(self.stop);
        let samples = self.samples.join().map_err(|_| anyhow!("the thread that takes samples has panicked"))?;
        let all = f64::from(samples.iter().sum::<u32>().max(1));
        Ok(samples.map(|count| 100.0 * f64::from(count) / all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_idle_only_when_all_its_threads_are() {
        assert_eq!(State::of(["1 (a) S 0", "2 (a) R) S 0"]), State::Idle);
        assert_eq!(State::of(["1 (a) S 0", "2 (a) R 0"]), State::Runnable);
        assert_eq!(State::of(["1 (a) R 0", "2 (a) D 0", "3 (a) S 0"]), State::Disk);
    }
}
