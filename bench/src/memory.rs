//! Reads the memory use of processes from `/proc`.

use anyhow::Context;

/// The peak resident memory of a process, in MiB.
pub(crate) fn peak_of(pid: u32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}: has it ended?"))?;
    let found = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib: f64 = found.with_context(|| format!("{path} has no VmHWM"))?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1_024.0)
}
