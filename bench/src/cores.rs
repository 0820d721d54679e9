//! Reads the CPU time of the machine and of its processes from `/proc`.

use std::str::SplitWhitespace;
use std::time::Duration;

use anyhow::Context;

/// Kernel clock ticks per second: the value of `getconf CLK_TCK` on every Linux that Rust runs on.
const TICKS_PER_SECOND: u64 = 100;

/// The machine's total CPU time so far, in ticks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Busy(u64);

impl Busy {
    /// Read from `/proc/stat`: user, nice, system, interrupts.
    pub(crate) fn now() -> anyhow::Result<Self> {
        let [user, nice, system, _idle, _waiting, interrupts, soft_interrupts, _stolen] = machine_ticks()?;
        Ok(Self(user + nice + system + interrupts + soft_interrupts))
    }

    /// The CPU time used since this reading.
    pub(crate) fn elapsed(self) -> anyhow::Result<Duration> {
        Ok(duration(Self::now()?.0.saturating_sub(self.0)))
    }
}

/// The ticks so far in which a core was idle or waited for the disk, and all ticks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Idle {
    idle: u64,
    all: u64,
}

impl Idle {
    pub(crate) fn now() -> anyhow::Result<Self> {
        let ticks = machine_ticks()?;
        let [_, _, _, idle, waiting, ..] = ticks;
        Ok(Self { idle: idle + waiting, all: ticks.iter().sum() })
    }

    /// The percentage of the machine's CPU time that was idle since this reading.
    pub(crate) fn percent(self) -> anyhow::Result<f64> {
        let now = Self::now()?;
        Ok(100.0 * now.idle.saturating_sub(self.idle) as f64 / now.all.saturating_sub(self.all).max(1) as f64)
    }
}

/// The first line of `/proc/stat`, which sums all cores.
fn machine_ticks() -> anyhow::Result<[u64; 8]> {
    let stat = std::fs::read_to_string("/proc/stat").context("read /proc/stat")?;
    let fields: Vec<u64> = stat.split_whitespace().skip(1).take(8).map_while(|field| field.parse().ok()).collect();
    <[u64; 8]>::try_from(fields).ok().with_context(|| format!("/proc/stat begins with {:?}", stat.lines().next()))
}

/// Every process, with its line of `proc_pid_stat(5)`.
pub(crate) fn processes() -> anyhow::Result<impl Iterator<Item = (u32, String)>> {
    let entries = std::fs::read_dir("/proc").context("read /proc")?;
    // Skip processes that have just exited.
    Ok(entries.flatten().filter_map(|entry| {
        Some((entry.file_name().to_str()?.parse().ok()?, std::fs::read_to_string(entry.path().join("stat")).ok()?))
    }))
}

/// Splits a `stat` line into the process name (field 2) and the fields after it.
pub(crate) fn name_and_fields(stat: &str) -> Option<(&str, SplitWhitespace<'_>)> {
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    Some((name, fields.split_whitespace()))
}

/// The process name, and the CPU time of the process and its exited children (the sum of fields 14 to 17).
pub(crate) fn name_and_ticks(stat: &str) -> Option<(&str, u64)> {
    let (name, fields) = name_and_fields(stat)?;
    let ticks = fields.skip(11).take(4).map(|field| field.parse::<u64>().ok());
    Some((name, ticks.sum::<Option<u64>>()?))
}

pub(crate) fn duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_may_contain_spaces_and_parentheses() {
        let stat = "1 (a) b) S 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19";
        assert_eq!(name_and_ticks(stat), Some(("a) b", 14 + 15 + 16 + 17)));
        assert_eq!(name_and_ticks(""), None);
    }
}
