//! Describes a program to run, and how to end it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;

use crate::account::Account;

/// A program with its arguments and environment, ready to be [spawned](super::ChildProcess::spawn).
#[derive(Clone, Debug)]
pub struct Program {
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) args: Vec<OsString>,
    pub(super) env: Vec<(OsString, OsString)>,
    pub(super) clear_env: bool,
    pub(super) directory: Option<PathBuf>,
    pub(super) log: Option<PathBuf>,
    pub(super) account: Option<Account>,
    pub(super) end_signal: Signal,
    pub(super) group_grace: Option<Duration>,
    pub(super) is_attached: bool,
}

impl Program {
    /// Names a program; `name` is what errors and the log file call it.
    pub fn new(name: impl Into<String>, path: impl AsRef<Path>) -> Program {
        Program {
            name: name.into(),
            path: path.as_ref().to_owned(),
            args: Vec::new(),
            env: Vec::new(),
            clear_env: false,
            directory: None,
            log: None,
            account: None,
            end_signal: Signal::KILL,
            group_grace: None,
            is_attached: false,
        }
    }

    /// Adds an argument.
    pub fn arg(mut self, arg: impl Into<OsString>) -> Program {
        self.args.push(arg.into());
        self
    }

    /// Adds several arguments.
    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Program {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets a variable in the program's environment.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Program {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Gives the program only the variables set by [`env`](Program::env), `PATH` and `TESTKIT_PATIENT`.
    pub fn clear_env(mut self) -> Program {
        self.clear_env = true;
        self
    }

    /// Runs the program in `directory` instead of the current one.
    pub fn current_dir(mut self, directory: impl Into<PathBuf>) -> Program {
        self.directory = Some(directory.into());
        self
    }

    /// Appends the program's output to this file, which outlives the test; the default is a scratch file.
    pub fn log_to(mut self, file: impl Into<PathBuf>) -> Program {
        self.log = Some(file.into());
        self
    }

    /// When the program has ended, the rest of its process group gets SIGTERM and this much time, instead of SIGKILL at once. A
    /// start script, for example, ends at SIGTERM without passing it on to its server.
    pub fn drain_group(mut self, grace: Duration) -> Program {
        self.group_grace = Some(grace);
        self
    }

    /// Gives the program the output of this process, and no log. It then starts without a shell and without a temporary directory,
    /// which a container may lack.
    pub fn attached(mut self) -> Program {
        self.is_attached = true;
        self
    }

    /// Starts the program through a wrapper that execs it, such as `nsenter`.
    pub fn started_by(mut self, starter: &str, arguments: Vec<String>) -> Program {
        let program = std::mem::replace(&mut self.path, starter.into());
        // The wrapper may change directory, so make the path absolute. A bare name is looked up in the `PATH`.
        let named = program.components().count() == 1;
        let program = if named { program } else { std::path::absolute(&program).unwrap_or(program) };
        let own = std::mem::take(&mut self.args);
        self.args = arguments.into_iter().map(OsString::from).chain([program.into()]).chain(own).collect();
        self
    }

    pub(crate) fn run_as(mut self, account: Option<Account>) -> Program {
        self.account = account;
        self
    }

    /// Removes and returns the account to run as; the caller must then switch to it.
    pub(crate) fn take_account(&mut self) -> Option<Account> {
        self.account.take()
    }

    /// Sends SIGQUIT before SIGKILL, for a program that must end its own children.
    pub(crate) fn end_with_quit(mut self) -> Program {
        self.end_signal = Signal::QUIT;
        self
    }
}
