//! Exit codes, which scripts rely on.

use std::process::ExitCode;

use crate::output::say;

/// The exit codes section of `--help`.
pub const EXIT_CODES: &str = "Exit codes:
  0  done, and the answer is yes
  1  done, and the answer is no: drift, a failed check, a replay that differs; or the work failed
  2  the command line or the files that it names cannot be used
  3  the mesh cannot be reached, or a part of it did not answer: the output is incomplete
  4  only from `replay`: it cannot tell whether your code is what makes the result differ";

/// The result of a command that ran to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Exit code 0.
    Yes,
    /// Exit code 1.
    No,
}

impl Outcome {
    /// [`Outcome::Yes`] when `answer` is true.
    pub fn from_answer(answer: bool) -> Self {
        if answer { Self::Yes } else { Self::No }
    }
}

/// A failure with an exit code of its own; any other error ends with 1.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// Exit code 2: the command line, or a file that it names, is invalid.
    #[error("{0}")]
    Usage(String),
    /// Exit code 3: a server or a service did not answer.
    #[error("{0}")]
    Unreachable(String),
}

impl Failure {
    /// Wraps a usage error in an `anyhow::Error`.
    pub fn usage(text: impl Into<String>) -> anyhow::Error {
        Self::Usage(text.into()).into()
    }

    /// Wraps a failure to reach the mesh in an `anyhow::Error`.
    pub fn unreachable(text: impl Into<String>) -> anyhow::Error {
        Self::Unreachable(text.into()).into()
    }
}

/// Exit code 4: the command ran to its end, but its input supports neither answer.
#[derive(Debug, thiserror::Error)]
#[error("cannot tell {0}")]
pub struct CannotTell(pub String);

/// Returns the first of several failures, and prints the others on standard error.
///
/// # Errors
/// When `failures` is not empty.
pub fn first_of(failures: Vec<anyhow::Error>) -> anyhow::Result<()> {
    failures.iter().skip(1).for_each(|failure| say(format_args!("error: {failure:#}")));
    failures.into_iter().next().map_or(Ok(()), Err)
}

/// Converts a command's result to an exit code, and prints an error with its causes on standard error.
pub fn exit_code(result: anyhow::Result<Outcome>) -> ExitCode {
    match result {
        Ok(Outcome::Yes) => ExitCode::SUCCESS,
        Ok(Outcome::No) => ExitCode::from(1),
        Err(error) if error.is::<CannotTell>() => {
            say(format_args!("{error}"));
            ExitCode::from(4)
        }
        Err(error) => {
            say(format_args!("error: {error:#}"));
            match error.chain().find_map(|cause| cause.downcast_ref()) {
                Some(Failure::Usage(_)) => ExitCode::from(2),
                Some(Failure::Unreachable(_)) => ExitCode::from(3),
                None => ExitCode::from(1),
            }
        }
    }
}
