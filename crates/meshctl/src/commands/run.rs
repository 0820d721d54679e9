//! `run`: runs one service under a process manager: its program, and its sidecar if it has one.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use capture::builds::DIGEST_VARIABLE;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::say;
use cli_base::signals::Signals;
use client::selection::Selection;
use futures_util::future::select_all;
use project::programs::{self, CommandLine, Launch};
use rustix::process::Signal;
use sagamesh_testkit::ChildProcess;
use sandbox::ports::Port;
use sandbox::replica::FOR_EVER;
use sandbox::supervisor::{self, LISTEN, Start, Stop};
use scaffold::sync::no_project;
use sidecar::subscribers::{FILE_VARIABLE, PROGRAM_VARIABLE};

use super::secrets::signing_secret;

/// How long the last message may take. Writing it never ends if nobody reads the output.
const EXIT_WITHIN: Duration = Duration::from_secs(2);
/// A manager that signals each process may reach a child first. Its end is no failure if the signal arrives here this soon after.
const SIGNAL_WITHIN: Duration = Duration::from_millis(500);

type Environment = BTreeMap<OsString, OsString>;

/// The arguments of `run`.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("run/help.txt"))]
pub(crate) struct Run {
    /// The service in mesh.toml
    service: String,
    /// Migrate its database first
    #[arg(long)]
    migrate: bool,
    /// The address of the sidecar's /readyz and /metrics [default: a free port on loopback]
    #[arg(long, value_name = "ADDRESS:PORT")]
    sidecar_listen: Option<SocketAddr>,
}

impl Run {
    pub(crate) async fn run(self, selection: &Selection) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(no_project)?;
        let program = programs::find_deployed(&project, project.service(&self.service)?).await?;
        let ended = self.supervise(&program).await;
        std::thread::spawn(exit_when_time_is_up);
        ended
    }

    async fn supervise(&self, program: &Launch) -> anyhow::Result<Outcome> {
        let sidecar = program.relay("serve")?;
        let mut signals = Signals::new()?;
        let mut env = program.service.deployed_environment();
        env.entry(DIGEST_VARIABLE.into()).or_insert_with(|| program.service.digest(&[]).into());
        if program.service.database && !env.contains_key(OsStr::new("MESH_DATABASE_URL")) {
            return Err(Failure::usage(format!("set MESH_DATABASE_URL to the database of {}", self.service)));
        }
        let (address, _reserved) = listen_address(&env, program.service.port)?;
        let drain = supervisor::drain_time(&Vec::from_iter(env.clone()));
        let spawn = |name: &str, command: &CommandLine, env: &Environment, address| {
            let name = format!("the {name} of {}", self.service);
            let env = Vec::from_iter(env.clone());
            let start = Start { name: &name, command, directory: &program.directory, env: &env, address };
            ChildProcess::spawn(start.program().attached())
        };
        // The runtime's tables come first, because the program's migrations may refer to them.
        let migrations = sidecar.iter().chain([program]).filter_map(|launch| launch.migrate.as_ref());
        for migration in migrations.filter(|_| self.migrate) {
            let process = spawn("migration", migration, &env, Some(address))?;
            tokio::select! {
                status = process.wait_exit(FOR_EVER) => check(&process, status?.success())?,
                () = signals.end() => {
                    stop(&[Stop { process: &process, is_sidecar: false, drain }], &mut signals).await?;
                    return Ok(Outcome::No);
                }
            }
        }

        let mut sidecar_process = None;
        if let Some(sidecar) = &sidecar {
            let sidecar_env = introduce(program, address, &mut env)?;
            let own_address = self.sidecar_listen.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
            sidecar_process = Some(spawn("sidecar", &sidecar.serve, &sidecar_env, Some(own_address))?);
        }
        let process = spawn("program", &program.serve, &env, Some(address))?;
        let mut processes = vec![Stop { process: &process, is_sidecar: false, drain }];
        processes.extend(sidecar_process.iter().map(|process| Stop { process, is_sidecar: true, drain }));
        // An output that nobody reads must not keep the signals waiting.
        let listens = format!("{} listens on {address}", self.service);
        std::thread::spawn(move || say(listens));
        serve(&processes, &mut signals).await.map(|()| Outcome::Yes)
    }
}

#[expect(clippy::disallowed_methods, reason = "a blocked write holds up the async runtime, and so its timers")]
fn exit_when_time_is_up() {
    std::thread::sleep(EXIT_WITHIN);
    std::process::exit(1);
}

/// Gives the program's environment the secret that both sides sign with, and returns the sidecar's environment.
fn introduce(program: &Launch, address: SocketAddr, env: &mut Environment) -> anyhow::Result<Environment> {
    let Some(file) = &program.service.subscribers else { return Ok(env.clone()) };
    // Behind a reverse proxy on the same machine, every client seems to come from loopback. So requests are always signed.
    env.entry("MESH_WEBHOOK_SECRET".into()).or_insert(signing_secret()?.into());
    let mut of_sidecar = env.clone();
    of_sidecar.insert(FILE_VARIABLE.into(), file.into());
    of_sidecar.insert(PROGRAM_VARIABLE.into(), program_url(env, address).into());
    Ok(of_sidecar)
}

fn variable(env: &Environment, name: &str) -> Option<String> {
    env.get(OsStr::new(name)).map(|value| value.to_string_lossy().into_owned()).filter(|value| !value.is_empty())
}

/// Where the sidecar posts. The variable may hold only a path, for a platform that chooses the port.
fn program_url(env: &Environment, mut address: SocketAddr) -> String {
    let given = variable(env, PROGRAM_VARIABLE).unwrap_or_default();
    if !given.is_empty() && !given.starts_with('/') {
        return given;
    }
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    format!("http://{address}{given}")
}

/// The program's address, and the reservation of its port if that was chosen here.
fn listen_address(env: &Environment, port: Option<u16>) -> anyhow::Result<(SocketAddr, Option<Port>)> {
    if let Some(given) = variable(env, LISTEN) {
        // A name is resolved here, so that the program and its sidecar agree on one of its addresses.
        let found = given.to_socket_addrs().ok().and_then(|addresses| addresses.min_by_key(SocketAddr::is_ipv6));
        let invalid = || Failure::usage(format!("{LISTEN}: expected HOST:PORT, with an IP address or a known name"));
        return Ok((found.ok_or_else(invalid)?, None));
    }
    let of_platform = variable(env, "PORT").map(|port| port.parse()).transpose();
    if let Some(port) = of_platform.map_err(|_| Failure::usage("PORT: expected a number up to 65535"))?.or(port) {
        return Ok(((Ipv4Addr::UNSPECIFIED, port).into(), None));
    }
    let free = Port::take(None)?;
    Ok((free.address(), Some(free)))
}

/// Waits for a signal or for the end of any process, and then drains the rest.
async fn serve(processes: &[Stop<'_>], signals: &mut Signals) -> anyhow::Result<()> {
    let exits = processes.iter().map(|stop| Box::pin(stop.process.wait_exit(FOR_EVER)));
    let mut failed = tokio::select! {
        () = signals.end() => None,
        (_, index, _) = select_all(exits) => Some(processes[index].process),
    };
    if failed.is_some_and(has_drained) && tokio::time::timeout(SIGNAL_WITHIN, signals.end()).await.is_ok() {
        failed = None;
    }
    let stopped = stop(processes, signals).await;
    failed.map_or(stopped, |process| check(process, false))
}

/// Drains the processes, and fails if one has not ended well. After Ctrl-C they are dropped, which kills them.
async fn stop(processes: &[Stop<'_>], signals: &mut Signals) -> anyhow::Result<()> {
    tokio::select! {
        () = supervisor::drain(processes) => {}
        () = signals.interrupt() => anyhow::bail!("the service was killed before it had drained"),
    }
    processes.iter().try_for_each(|stop| check(stop.process, has_drained(stop.process)))
}

/// Unless `is_good`, fails with the exit status of this process, which has ended.
fn check(process: &ChildProcess, is_good: bool) -> anyhow::Result<()> {
    anyhow::ensure!(is_good, "{} has ended with {}", process.name(), process.exit_status().unwrap_or_default());
    Ok(())
}

fn has_drained(process: &ChildProcess) -> bool {
    process.exit_status().is_some_and(|status| status.success() || is_by_request(status))
}

/// Many servers end by the signal that they got, and a shell reports that as 128 plus its number.
fn is_by_request(status: ExitStatus) -> bool {
    let signal = status.signal().or_else(|| Some(status.code()? - 128));
    [Signal::TERM, Signal::INT].iter().any(|ours| Some(ours.as_raw()) == signal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sidecar_posts_to_the_programs_address_and_path() {
        for (variables, expected) in [
            (&[(LISTEN, "localhost:8000")][..], "http://127.0.0.1:8000"),
            (&[(LISTEN, "[::]:8000")], "http://[::1]:8000"),
            (&[("PORT", "5000"), (PROGRAM_VARIABLE, "/shop")], "http://127.0.0.1:5000/shop"),
            (&[("PORT", "5000"), (PROGRAM_VARIABLE, "http://localhost:81/shop")], "http://localhost:81/shop"),
        ] {
            let env = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
            assert_eq!(program_url(&env, listen_address(&env, None).unwrap().0), expected);
        }
    }
}
