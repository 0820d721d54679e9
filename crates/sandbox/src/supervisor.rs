//! Starts and stops the processes of a service, in the same way for `meshctl run`, `dev` and a sandbox.
//!
//! Each process leads a group of its own, so a signal to the supervisor's group does not reach it, and whatever it has started ends
//! with it. A guard kills all of them if the supervisor is killed.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::join_all;
use project::programs::CommandLine;
use sagamesh_testkit::{ChildProcess, Program};

/// The variable with a process's address.
pub const LISTEN: &str = "MESH_LISTEN";

/// The runtime's default of `MESH_DRAIN_SECONDS`.
const DRAIN_SECONDS: u32 = 20;
/// The time that a sidecar and a program get beyond the drain time. A program's server may have its own limit, often of 30 seconds.
const SIDECAR_MARGIN: Duration = Duration::from_secs(5);
const PROGRAM_MARGIN: Duration = Duration::from_secs(10);

/// How to start a command of a service.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    /// The process's name in messages.
    pub name: &'a str,
    /// Its program and arguments.
    pub command: &'a CommandLine,
    /// Its working directory.
    pub directory: &'a Path,
    /// Its whole environment. Of two variables with one name, the later counts.
    pub env: &'a [(OsString, OsString)],
    /// Its address, if it serves.
    pub address: Option<SocketAddr>,
}

impl Start<'_> {
    /// The program to spawn.
    pub fn program(self) -> Program {
        let arguments = self.command.arguments.iter().map(|argument| with_address(argument, self.address));
        let mut program = Program::new(self.name, &self.command.program).args(arguments).clear_env();
        for (name, value) in self.env {
            program = program.env(name, value);
        }
        if let Some(address) = self.address {
            program = program.env(LISTEN, address.to_string());
        }
        program.current_dir(self.directory).drain_group(drain_time(self.env) + PROGRAM_MARGIN)
    }
}

/// Replaces `$MESH_LISTEN`. An argument with spaces is left alone, since it is a shell's script, which has its own quoting.
fn with_address(argument: &str, address: Option<SocketAddr>) -> String {
    let before = ["$MESH_LISTEN", "${MESH_LISTEN}"].into_iter().find_map(|variable| argument.strip_suffix(variable));
    match (before, address) {
        (Some(before), Some(address)) if !before.contains(char::is_whitespace) => format!("{before}{address}"),
        _ => argument.to_owned(),
    }
}

/// How long the runtime drains with these variables. It reports an invalid value itself.
pub fn drain_time(env: &[(OsString, OsString)]) -> Duration {
    let given = env.iter().rfind(|(name, _)| name == "MESH_DRAIN_SECONDS");
    let seconds = given.and_then(|(_, value)| value.to_str()?.parse().ok()).unwrap_or(DRAIN_SECONDS);
    Duration::from_secs(seconds.into())
}

/// A process to stop.
#[derive(Debug, Clone, Copy)]
pub struct Stop<'a> {
    /// The process.
    pub process: &'a ChildProcess,
    /// Whether it is a sidecar.
    pub is_sidecar: bool,
    /// Its [`drain_time`].
    pub drain: Duration,
}

impl Stop<'_> {
    /// Sends SIGTERM, and kills the process and its group when their time is up.
    pub async fn run(&self) -> ExitStatus {
        let margin = if self.is_sidecar { SIDECAR_MARGIN } else { PROGRAM_MARGIN };
        self.process.shutdown(self.drain + margin).await
    }
}

/// Stops the sidecars and then the programs, so that each delivery in flight gets its answer.
pub async fn drain(processes: &[Stop<'_>]) {
    for is_sidecar in [true, false] {
        join_all(processes.iter().filter(|stop| stop.is_sidecar == is_sidecar).map(Stop::run)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_replaces_its_variable_except_in_a_script() {
        for (argument, expected) in [
            ("$MESH_LISTEN", "127.0.0.1:8000"),
            ("--bind=${MESH_LISTEN}", "--bind=127.0.0.1:8000"),
            ("$MESH_LISTENER", "$MESH_LISTENER"),
            ("exec serve --bind $MESH_LISTEN", "exec serve --bind $MESH_LISTEN"),
        ] {
            assert_eq!(with_address(argument, Some(([127, 0, 0, 1], 8000).into())), expected);
        }
    }
}
