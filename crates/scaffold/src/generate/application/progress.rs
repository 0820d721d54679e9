//! Runs the commands that follow the writing of the files, and collects the steps that are left.
//!
//! Each command relies on those before it. So after one that is not run, or that fails, the others become steps too.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cli_base::outcome::Outcome;
use cli_base::output::say;
use project::Project;

use crate::generate::sync_blocking;
use crate::sync;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    /// The user has to do something first.
    Waiting,
    Failed,
}

pub(super) struct Progress {
    root: PathBuf,
    state: State,
    done: Vec<String>,
    left: Vec<String>,
}

impl Progress {
    pub(super) fn new(root: &Path, runs: bool) -> Self {
        let state = if runs { State::Running } else { State::Waiting };
        Self { root: root.to_owned(), state, done: Vec::new(), left: Vec::new() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state == State::Running
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome::from_answer(self.state != State::Failed)
    }

    /// Adds a step for the user. Its lines after the first are indented.
    pub(super) fn leave(&mut self, step: impl Into<String>) {
        self.left.push(step.into());
    }

    /// Adds a step without which no further command can succeed.
    pub(super) fn wait_for(&mut self, step: impl Into<String>) {
        self.leave(step);
        if self.is_running() {
            self.state = State::Waiting;
        }
    }

    /// Runs a command in the application's folder, or leaves it to the user. `purpose` is a sentence without its full stop.
    pub(super) fn run(&mut self, purpose: &str, words: &[&str]) {
        self.run_with(purpose, words, &[]);
    }

    /// Like [`Self::run`], with further arguments that are of no use to the user.
    pub(super) fn run_with(&mut self, purpose: &str, words: &[&str], hidden: &[&str]) {
        let line = shell_line(words);
        if !self.is_running() {
            return self.leave(format!("{purpose}:\n{line}"));
        }
        say(format_args!("running {line}"));
        let program = if words[0].contains('/') { self.root.join(words[0]) } else { words[0].into() };
        let mut command = Command::new(program);
        command.args(&words[1..]).args(hidden).current_dir(&self.root).stdin(Stdio::null());
        // Standard output is for this program's own report.
        match command.stdout(io::stderr()).status() {
            Ok(status) if status.success() => self.done.push(line),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.wait_for(format!("{purpose}. `init` has not found {} on the PATH:\n{line}", words[0]));
            }
            Ok(status) => self.fail(format!("{purpose}. This has failed ({status}), and its error is above:\n{line}")),
            Err(error) => self.fail(format!("{purpose}. This has failed ({error}):\n{line}")),
        }
    }

    /// Runs `sync`, which builds the service's file and asks it for its description. The last step names it in any case.
    pub(super) fn sync(&mut self, project: &Project) -> Option<sync::Report> {
        if !self.is_running() {
            return None;
        }
        match sync_blocking(project) {
            Ok(report) => {
                self.done.push("meshctl sync".to_owned());
                Some(report)
            }
            Err(error) => {
                say(format_args!("error: {error:#}"));
                self.fail("`meshctl sync` has failed. Correct the error above, if these steps have not.".to_owned());
                None
            }
        }
    }

    fn fail(&mut self, step: String) {
        self.leave(step);
        self.state = State::Failed;
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.done.is_empty() {
            writeln!(f, "What is written has not run yet.\n")?;
        } else {
            writeln!(f, "These commands have succeeded:\n  {}\n", self.done.join("\n  "))?;
        }
        writeln!(f, "These steps are left:")?;
        for (step, number) in self.left.iter().zip(1..) {
            writeln!(f, "{number}. {}", step.replace('\n', "\n     "))?;
        }
        f.write_str("\ndocs/guides/existing-application.md explains them, and shows how your routes publish.")
    }
}

/// The output of a command in a folder, if it can be run and succeeds.
pub(super) fn output_of(folder: &Path, program: impl AsRef<Path>, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program.as_ref()).args(arguments).current_dir(folder).output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
}

/// A command as it is typed into a shell.
fn shell_line(words: &[&str]) -> String {
    let quoted = |word: &&str| {
        let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:@=,".contains(letter));
        if is_plain { (*word).to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    Vec::from_iter(words.iter().map(quoted)).join(" ")
}
