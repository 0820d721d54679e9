//! Finds and signals the children of another process, through `/proc`.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal};

use super::{ChildProcess, KILL_GRACE};
use crate::wait;

/// A process of the machine as `/proc` shows it.
struct Entry {
    state: char,
    parent: i32,
}

/// Kills a server together with the processes that it has made, and returns when all of them are gone.
pub(crate) async fn kill_with_children(server: &ChildProcess) {
    // A stopped server neither forks nor reaps, so its children's pids cannot be reused.
    server.stop();
    let children = signal_children(server.pid, Signal::KILL);
    server.kill9().await;
    let gone = wait::until("its children to be gone", KILL_GRACE, || async {
        let alive = children.iter().filter(|child| is_alive(**child)).count();
        if alive == 0 { Ok(()) } else { Err(alive) }
    });
    // The kernel will end any stragglers eventually, and the next start waits for them too.
    let _ = gone.await;
}

/// Signals the children of a process, and returns their pids.
pub(super) fn signal_children(parent: Pid, signal: Signal) -> Vec<Pid> {
    let children = children(parent);
    for child in &children {
        // It may have ended meanwhile.
        let _ = rustix::process::kill_process(*child, signal);
    }
    children
}

pub(super) fn children(parent: Pid) -> Vec<Pid> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = processes.filter_map(|process| process.file_name().to_str()?.parse().ok().and_then(Pid::from_raw));
    numbers.filter(|number| entry(*number).is_some_and(|entry| entry.parent == parent.as_raw_nonzero().get())).collect()
}

/// Whether a process exists and is not a zombie.
fn is_alive(number: Pid) -> bool {
    entry(number).is_some_and(|entry| entry.state != 'Z')
}

/// Whether every thread of a process has stopped: the signal reaches one of them first, and the others go on for a moment.
pub(super) fn is_stopped(number: Pid) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", number.as_raw_nonzero())).into_iter().flatten().flatten();
    let states: Vec<_> = threads.map(|thread| read(&thread.path().join("stat")).map(|entry| entry.state)).collect();
    !states.is_empty() && states.iter().all(|state| *state == Some('T'))
}

fn entry(number: Pid) -> Option<Entry> {
    read(Path::new(&format!("/proc/{}/stat", number.as_raw_nonzero())))
}

fn read(stat: &Path) -> Option<Entry> {
    let stat = fs::read_to_string(stat).ok()?;
    // The name before it may hold anything, parentheses and spaces included.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some(Entry { state: fields.next()?.chars().next()?, parent: fields.next()?.parse().ok()? })
}
