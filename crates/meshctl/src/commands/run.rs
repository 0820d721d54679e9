//! `run`: runs one service under a process manager: its program, and its sidecar if it has one.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use authoring::sync::no_project;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::say;
use cli_base::signals::Signals;
use client::selection::Selection;
use futures_util::future::select_all;
use project::programs::{self, CommandLine, Launch};
use replay::builds::DIGEST_VARIABLE;
use rustix::process::{Pid, Signal, kill_process};
use sandbox::ports::Port;
use sidecar::subscribers::{FILE_VARIABLE, PROGRAM_VARIABLE};
use tokio::process::{Child, Command};

use super::secrets::signing_secret;

const LISTEN: &str = "MESH_LISTEN";

/// How long a program may take to end once its sidecar has drained. The runtime limits its own drain.
const PROGRAM_ENDS_WITHIN: Duration = Duration::from_secs(30);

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

/// A child process.
struct Process {
    name: String,
    child: Child,
    /// `None` for a process that limits its own drain.
    ends_within: Option<Duration>,
}

impl Run {
    pub(crate) async fn run(self, selection: &Selection) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(no_project)?;
        let program = programs::find_deployed(&project, project.service(&self.service)?)?;
        let (sidecar, mut signals) = (program.relay("serve")?, Signals::new()?);
        let mut env = program.service.deployed_environment();
        env.entry(DIGEST_VARIABLE.into()).or_insert_with(|| program.service.digest(&[]).into());
        if program.service.database && !env.contains_key(OsStr::new("MESH_DATABASE_URL")) {
            return Err(Failure::usage(format!("set MESH_DATABASE_URL to the database of {}", self.service)));
        }
        let spawn = |name: &str, command: &CommandLine, env: &BTreeMap<OsString, OsString>| {
            Process::spawn(format!("the {name} of {}", self.service), command, &program, env)
        };
        // The runtime's tables come first, because the program's migrations may refer to them.
        let migrations = sidecar.iter().chain([&program]).filter_map(|launch| launch.migrate.as_ref());
        for migration in migrations.filter(|_| self.migrate) {
            let mut migrating = spawn("migration", migration, &env)?;
            tokio::select! {
                status = migrating.child.wait() => migrating.check(status?.success())?,
                () = signals.end() => return drain(vec![migrating], &mut signals).await.map(|()| Outcome::No),
            }
        }

        let (address, _reserved) = listen_address(&env, program.service.port)?;
        env.insert(LISTEN.into(), address.to_string().into());
        // The sidecar comes first, so that it stops delivering before the program stops answering.
        let mut processes = Vec::new();
        if let Some(sidecar) = &sidecar {
            let sidecar_env = self.introduce(&program, address, &mut env)?;
            processes.push(spawn("sidecar", &sidecar.serve, &sidecar_env)?);
        }
        let ends_within = sidecar.is_some().then_some(PROGRAM_ENDS_WITHIN);
        processes.push(Process { ends_within, ..spawn("program", &program.serve, &env)? });
        say(format_args!("{} listens on {address}", self.service));
        supervise(processes, &mut signals).await
    }

    /// Gives the program's environment the secret that both sides sign with, and returns the sidecar's environment.
    fn introduce(
        &self,
        program: &Launch,
        mut address: SocketAddr,
        env: &mut BTreeMap<OsString, OsString>,
    ) -> anyhow::Result<BTreeMap<OsString, OsString>> {
        let mut own = vec![(LISTEN, self.sidecar_listen.unwrap_or((Ipv4Addr::LOCALHOST, 0).into()).to_string().into())];
        if let Some(file) = &program.service.subscribers {
            // Behind a reverse proxy on the same machine, every client seems to come from loopback. So requests are always signed.
            env.entry("MESH_WEBHOOK_SECRET".into()).or_insert(signing_secret()?.into());
            if address.ip().is_unspecified() {
                address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
            }
            own.extend([(FILE_VARIABLE, file.into()), (PROGRAM_VARIABLE, format!("http://{address}").into())]);
        }
        Ok(env.clone().into_iter().chain(own.into_iter().map(|(name, value)| (name.into(), value))).collect())
    }
}

/// The program's address, and the reservation of its port if that was chosen here.
fn listen_address(env: &BTreeMap<OsString, OsString>, port: Option<u16>) -> anyhow::Result<(SocketAddr, Option<Port>)> {
    let variable =
        |name: &str| env.get(OsStr::new(name)).map(|value| value.to_string_lossy()).filter(|it| !it.is_empty());
    let invalid = |name: &str, expected: &str| Failure::usage(format!("{name}: expected {expected}"));
    if let Some(address) = variable(LISTEN) {
        return Ok((address.parse().map_err(|_| invalid(LISTEN, "address:port"))?, None));
    }
    let of_platform = variable("PORT").map(|port| port.parse().map_err(|_| invalid("PORT", "a number up to 65535")));
    if let Some(port) = of_platform.transpose()?.or(port) {
        return Ok(((Ipv4Addr::UNSPECIFIED, port).into(), None));
    }
    let free = Port::take(None)?;
    Ok((free.address(), Some(free)))
}

/// Waits for a signal or for the end of any process, and then drains the rest.
async fn supervise(mut processes: Vec<Process>, signals: &mut Signals) -> anyhow::Result<Outcome> {
    // Biased, because a process manager may signal the children too, whose end is then no failure.
    let ended = tokio::select! {
        biased;
        () = signals.end() => None,
        (_, index, _) = select_all(processes.iter_mut().map(|process| Box::pin(process.child.wait()))) => Some(index),
    };
    let failure = ended.map(|index| processes.remove(index).check(false));
    let drained = drain(processes, signals).await;
    failure.unwrap_or(drained).map(|()| Outcome::Yes)
}

/// Ends the processes one after the other. Another signal kills those that are left.
async fn drain(processes: Vec<Process>, signals: &mut Signals) -> anyhow::Result<()> {
    let mut result = Ok(());
    for mut process in processes {
        tokio::select! {
            ended = process.terminate() => result = result.and(ended),
            () = signals.end() => anyhow::bail!("{} was killed before it had drained", process.name),
        }
    }
    result
}

impl Process {
    fn spawn(
        name: String,
        command: &CommandLine,
        of: &Launch,
        env: &BTreeMap<OsString, OsString>,
    ) -> anyhow::Result<Self> {
        let mut child = Command::new(&command.program);
        child.args(&command.arguments).current_dir(&of.directory).env_clear().envs(env).stdin(Stdio::null());
        let child = child.kill_on_drop(true).spawn();
        let child = child.with_context(|| format!("cannot start {name}, {}", command.program.display()))?;
        Ok(Self { name, child, ends_within: None })
    }

    async fn terminate(&mut self) -> anyhow::Result<()> {
        if let Some(pid) = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            kill_process(pid, Signal::TERM)?;
        }
        let ended = tokio::time::timeout(self.ends_within.unwrap_or(Duration::MAX), self.child.wait()).await;
        let status = ended.with_context(|| format!("{} did not end after SIGTERM, and is killed", self.name))??;
        self.check(status.success() || is_by_request(status))
    }

    /// Unless `is_good`, fails with the exit status of this process, which has ended.
    fn check(&mut self, is_good: bool) -> anyhow::Result<()> {
        let status = self.child.try_wait()?.map(|status| status.to_string()).unwrap_or_default();
        anyhow::ensure!(is_good, "{} has ended with {status}", self.name);
        Ok(())
    }
}

/// Many servers end by the signal that they got, and a shell reports that as 128 plus its number.
fn is_by_request(status: ExitStatus) -> bool {
    let signal = status.signal().or_else(|| Some(status.code()? - 128));
    [Signal::TERM, Signal::INT].iter().any(|ours| Some(ours.as_raw()) == signal)
}
