//! Retries while NATS is unavailable, for a Kubernetes Job that starts at the same time.

use std::time::Duration;

use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::say;
use client::broker::RequestError;
use tokio::time::Instant;

const PAUSE: Duration = Duration::from_secs(1);
/// The number of retries for other errors. A cluster that has just elected its leaders can give a stale answer.
const RETRIES: u32 = 3;

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Waiting")]
pub(crate) struct WaitOptions {
    /// Retry for this long while NATS is unreachable or its cluster is incomplete; a refused change is not retried
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Exit with 0 when NATS stays unreachable
    #[arg(long, global = true)]
    if_reachable: bool,
}

impl WaitOptions {
    pub(crate) async fn retry(&self, attempt: impl AsyncFn() -> anyhow::Result<Outcome>) -> anyhow::Result<Outcome> {
        let deadline = Instant::now() + Duration::from_secs(self.wait.into());
        let mut retries = RETRIES;
        let mut reported = String::new();
        loop {
            let error = match attempt().await {
                Err(error) if !matches!(error.downcast_ref(), Some(Failure::Usage(_))) => error,
                ended => return ended,
            };
            let is_unavailable = is_unavailable(&error);
            let is_late = Instant::now() >= deadline;
            if is_late && is_unavailable && self.if_reachable {
                say(format_args!("warning: nothing was compared: {error:#}"));
                return Ok(Outcome::Yes);
            }
            if is_late || !is_unavailable && retries == 0 {
                return Err(error);
            }
            retries -= u32::from(!is_unavailable);
            let reason = format!("{error:#}");
            if reason != reported {
                say(format_args!("waiting: {reason}"));
                reported = reason;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn is_unavailable(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::Unreachable(_)))
        || error.downcast_ref().is_some_and(RequestError::is_unavailable)
}
