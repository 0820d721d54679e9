//! Measures CPU time by part of a system. A part is a process with all its descendants.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::cores::{self, Busy};

/// Parts with the same name are counted together.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) pid: u32,
}

impl Part {
    pub(super) fn new(name: impl Into<String>, pid: u32) -> Self {
        Self { name: name.into(), pid }
    }
}

/// The name of the part that is this process and its connection to PostgreSQL. It is not counted as the system's.
pub(super) const GENERATOR: &str = "load generator";
/// The name of the part that is the database server.
pub(super) const POSTGRES: &str = "PostgreSQL";
/// Kernel threads and unrelated programs. A large figure means that the machine was not quiet.
pub(super) const ELSEWHERE: &str = "rest of the machine";

struct Process {
    parent: u32,
    ticks: u64,
}

/// The time that each part has used so far.
pub(super) struct Usage {
    ticks: BTreeMap<String, u64>,
    machine: Busy,
}

impl Usage {
    pub(super) fn now(parts: &[Part]) -> anyhow::Result<Self> {
        let process = |(pid, stat): (u32, String)| {
            let parent = cores::name_and_fields(&stat)?.1.nth(1)?.parse().ok()?;
            Some((pid, Process { parent, ticks: cores::name_and_ticks(&stat)?.1 }))
        };
        let processes = cores::processes()?.filter_map(process).collect();
        Ok(Self { ticks: by_part(&processes, parts), machine: Busy::now()? })
    }

    /// The CPU time of each part since this reading, and that of the rest of the machine.
    pub(super) fn elapsed(&self, parts: &[Part]) -> anyhow::Result<BTreeMap<String, Duration>> {
        let since = |(name, ticks): (String, u64)| {
            let before = self.ticks.get(&name).copied().unwrap_or_default();
            (name, cores::duration(ticks.saturating_sub(before)))
        };
        let mut used: BTreeMap<String, Duration> = Self::now(parts)?.ticks.into_iter().map(since).collect();
        let elsewhere = self.machine.elapsed()?.saturating_sub(used.values().sum());
        used.insert(ELSEWHERE.to_owned(), elsewhere);
        Ok(used)
    }
}

/// Each process counts for its nearest ancestor that is a part, itself included.
fn by_part(processes: &HashMap<u32, Process>, parts: &[Part]) -> BTreeMap<String, u64> {
    let mut ticks = BTreeMap::new();
    for (pid, process) in processes {
        let mut ancestors = std::iter::successors(Some(*pid), |pid| Some(processes.get(pid)?.parent));
        if let Some(part) = ancestors.find_map(|pid| parts.iter().find(|part| part.pid == pid)) {
            *ticks.entry(part.name.clone()).or_default() += process.ticks;
        }
    }
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_counts_for_the_nearest_part_above_it() {
        // 10 is the generator, 20 the postmaster, 22 the generator's backend, 30 and 31 replicas, 40 unrelated.
        let processes = [(10, 1, 1), (20, 10, 2), (21, 20, 4), (22, 20, 8), (30, 10, 16), (31, 10, 32), (40, 1, 64)];
        let processes = processes.map(|(pid, parent, ticks)| (pid, Process { parent, ticks })).into();
        let parts = [("generator", 10), ("generator", 22), ("postgres", 20), ("orders", 30), ("orders", 31)];
        let ticks = by_part(&processes, &parts.map(|(name, pid)| Part::new(name, pid)));
        let expected = [("generator", 1 + 8), ("orders", 16 + 32), ("postgres", 2 + 4)];
        assert_eq!(ticks, expected.map(|(name, ticks)| (name.to_owned(), ticks)).into());
    }
}
