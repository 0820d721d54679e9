//! Gives the errors of a sandbox their exit codes, so that they are not taken for a flow that has failed.

use std::path::Path;
use std::time::Duration;

use capture::RunError;
use cli_base::outcome::Failure;
use cli_base::output::say;
use cli_base::signals::Signals;
use tokio_util::task::AbortOnDropHandle;

/// How long a command has after a signal to end by itself.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

/// Until the result is dropped, Ctrl-C ends this process even while the command reads a large file or waits for an answer, and so
/// does not see the signal. A sandbox's processes and files go with this process.
pub fn exit_on_signal() -> std::io::Result<AbortOnDropHandle<()>> {
    let mut signals = Signals::new()?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        signals.end().await;
        tokio::time::sleep(ENDS_WITHIN).await;
        say("error: interrupted before the command finished");
        std::process::exit(3);
    })))
}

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
