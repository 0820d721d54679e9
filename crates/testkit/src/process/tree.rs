//! Finds and signals the children of another process.

use rustix::process::{Pid, Signal};
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System};

use super::{ChildProcess, KILL_GRACE};
use crate::wait;

/// Returns a process and all its descendants.
pub fn family(pid: u32) -> Vec<u32> {
    let all = snapshot(ProcessesToUpdate::All);
    let mut family = vec![pid];
    let mut next = 0;
    while let Some(&ancestor) = family.get(next) {
        family.extend(children_in(&all, ancestor));
        next += 1;
    }
    family
}

/// Whether a process exists and is not a zombie.
pub fn is_alive(pid: u32) -> bool {
    status(sysinfo::Pid::from_u32(pid))
        .is_some_and(|status| !matches!(status, ProcessStatus::Zombie | ProcessStatus::Dead))
}

/// Whether a process group has a member that is not a zombie.
pub(super) fn has_members(group: Pid) -> bool {
    // On Linux, a process of the kernel or from outside a container has the group 0, for which `getpgid` of rustix panics.
    let is_member = |pid: u32| match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) => shows_group(&stat, group),
        Err(_) => Pid::from_raw(pid.cast_signed()).is_some_and(|pid| rustix::process::getpgid(Some(pid)) == Ok(group)),
    };
    snapshot(ProcessesToUpdate::All).processes().keys().any(|pid| is_member(pid.as_u32()) && is_alive(pid.as_u32()))
}

/// Whether the text of a process's `stat` has this group. A process that is just being reaped has -1, which is no `Pid`.
fn shows_group(stat: &str, group: Pid) -> bool {
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    after_name.split_whitespace().nth(2).and_then(|it| it.parse().ok()) == Some(group.as_raw_pid())
}

/// Kills a server together with the processes that it has made, and returns when all of them are gone.
pub(crate) async fn kill_with_children(server: &ChildProcess) {
    // A stopped server neither forks nor reaps, so its children's pids cannot be reused.
    server.stop();
    let children = signal_children(server.pid(), Signal::KILL);
    server.kill9().await;
    let gone = wait::until("its children to be gone", KILL_GRACE, || async {
        let alive = children.iter().filter(|child| is_alive(**child)).count();
        if alive == 0 { Ok(()) } else { Err(alive) }
    });
    // The kernel will end any stragglers eventually, and the next start waits for them too.
    let _ = gone.await;
}

/// Signals the children of a process, and returns their pids.
pub(super) fn signal_children(parent: u32, signal: Signal) -> Vec<u32> {
    let children = children(parent);
    for child in children.iter().filter_map(|child| Pid::from_raw(child.cast_signed())) {
        // It may have ended meanwhile.
        let _ = rustix::process::kill_process(child, signal);
    }
    children
}

pub(super) fn children(parent: u32) -> Vec<u32> {
    children_in(&snapshot(ProcessesToUpdate::All), parent).collect()
}

/// Whether every thread of a process has stopped: the signal reaches one of them first, and the others go on for a moment.
pub(super) fn is_stopped(pid: u32) -> bool {
    let pid = sysinfo::Pid::from_u32(pid);
    let system = read(ProcessesToUpdate::Some(&[pid]), ProcessRefreshKind::nothing().with_tasks());
    // Only Linux lists the threads.
    let threads = system.process(pid).and_then(|process| process.tasks()).into_iter().flatten().copied();
    threads.chain([pid]).all(|thread| status(thread) == Some(ProcessStatus::Stop))
}

fn children_in(all: &System, parent: u32) -> impl Iterator<Item = u32> {
    let parent = Some(sysinfo::Pid::from_u32(parent));
    all.processes().values().filter(move |process| process.parent() == parent).map(|process| process.pid().as_u32())
}

fn status(pid: sysinfo::Pid) -> Option<ProcessStatus> {
    snapshot(ProcessesToUpdate::Some(&[pid])).process(pid).map(sysinfo::Process::status)
}

/// The parents and states of processes. Threads are left out, since Linux would list each as a child of its process.
fn snapshot(processes: ProcessesToUpdate<'_>) -> System {
    read(processes, ProcessRefreshKind::nothing().without_tasks())
}

fn read(processes: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> System {
    #[expect(clippy::expect_used, reason = "it fails only on an unsupported operating system")]
    let mut system = System::new().expect("sysinfo supports Linux and macOS");
    system.refresh_processes_specifics(processes, true, details);
    system
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_of_the_kernel_or_one_that_is_being_reaped_is_in_no_group() {
        let group = Pid::from_raw(70).unwrap();
        assert!(shows_group("71 (a) 1 2) S 1 70 70 0", group));
        assert!(!shows_group("2 (kthreadd) S 0 0 0 0", group));
        assert!(!shows_group("71 (node) X 0 -1 -1 0", group));
    }

    #[test]
    fn a_family_has_the_grandchildren_and_a_reaped_process_is_not_alive() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "sleep 60 & echo $!; wait"]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let grandchild: u32 = line.parse().unwrap();

        assert_eq!(family(child.id()), [child.id(), grandchild]);
        assert!(family(std::process::id()).contains(&grandchild) && is_alive(grandchild));

        assert_eq!(signal_children(child.id(), Signal::KILL), [grandchild]);
        child.wait().unwrap();
        assert!(!is_alive(child.id()) && !is_alive(grandchild));
    }
}
