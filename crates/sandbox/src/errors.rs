//! Gives the errors of a sandbox their exit codes, so that they are not taken for a flow that has failed.

use std::path::Path;

use cli_base::outcome::Failure;
use replay::RunError;

/// Wraps a start-up error as unreachable. A usage error is passed through unchanged.
pub fn did_not_start(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Failure::Usage(_)) => error,
        _ => Failure::unreachable(format!("the sandbox did not start: {error:#}")),
    }
}

/// Wraps the error of a run. A state that cannot be imported is a mistake in `file`.
pub fn failed(file: &Path, error: RunError<anyhow::Error>) -> anyhow::Error {
    match error {
        RunError::State(..) => Failure::usage(format!("{}: {error}", file.display())),
        other => Failure::unreachable(format!("{}: the sandbox did not become idle: {other}", file.display())),
    }
}
