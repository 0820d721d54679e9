//! `reconcile`: compares the published events with the stream, on demand.

use std::fmt;
use std::time::Duration;

use clap::Args;
use cli_base::outcome::{Failure, Outcome, first_of};
use cli_base::output::{Escaped, Format, say, seconds};
use client::broker::Broker;
use client::target::Target;
use client::{control, services};
use project::permissions::OPERATOR;
use protocol::View;
use protocol::outbox::{ReconcileRequest, Reconciliation};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

/// The polling interval for a running comparison.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a comparison may make no progress. If its replica has died, the lease must expire before another takes over.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The end of `reconcile --help`.
const DETAILS: &str = "\
A service also compares by itself: when it starts or reconnects, when the stream was recreated or has shrunk, \
after a failure or a repair, and every `MESH_RECONCILE_SECONDS`. A scheduled comparison takes a sample if \
there are over 10,000 events. The service's NATS user must be allowed to read by sequence, or comparisons time \
out.\n\n\
Order is not kept across a loss. Newer events of a key can precede republished ones, also among dead letters. \
The header `ce-sequence` gives the true order.\n\n\
A comparison reaches back `MESH_OUTBOX_SENT_RETENTION_DAYS`. It leaves out events within five minutes of the \
stream's `max_age`, and events that a stream with `discard: old` has evicted. If a message vanishes after it \
was verified, that is noticed only if a newer one is missing too, or if it was published within two minutes \
before the last comparison.\n\n\
A deliberate deletion looks like a loss, so delete the row in `mesh.outbox_sent` first. A server that lost a \
message may still report its id as a duplicate; the event and its key then wait out the duplicate window of \
two minutes.";

/// The arguments of `reconcile`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = DETAILS)]
pub(crate) struct Reconcile {
    /// The service [default: all]
    #[arg(long)]
    service: Option<String>,
    /// Report the last comparison instead of starting one
    #[arg(long)]
    last: bool,
}

/// The last reconciliation that a service reports. Unknown fields are passed through to JSON output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// The service.
    pub(crate) service: String,
    /// `never`, `waiting` (requested, not started), `running` or `done`.
    pub(crate) state: String,
    /// The trigger of the comparison.
    pub(crate) cause: Option<String>,
    /// The number of events compared.
    pub(crate) checked: u64,
    /// How many of them were missing from the stream.
    pub(crate) lost: u64,
    /// How many of them were republished.
    pub(crate) republished: u64,
    /// The error that stopped the comparison.
    pub(crate) error: Option<String>,
    /// Seconds since every acknowledged event was last accounted for.
    pub(crate) verified_seconds_ago: Option<f64>,
    /// The reply's other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The comparisons of the queried services.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Comparisons(Vec<Comparison>);

impl Reconcile {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// When a service does not answer, or its comparison stalls.
    pub(crate) async fn run(self, target: &Target, format: Format) -> anyhow::Result<Outcome> {
        let broker = Broker::connect(target, OPERATOR).await?;
        // Start the comparison in all services first, then wait for each in turn.
        let request = ReconcileRequest { run: !self.last };
        let asked = services::ask::<Comparison>(&broker, self.service.as_deref(), &request).await?;
        let mut comparisons = Comparisons(asked.answered.into_values().collect());
        let mut failures = Vec::new();
        if !self.last {
            for comparison in &mut comparisons.0 {
                failures.extend(follow(&broker, comparison).await.err());
            }
        }
        format.print(&comparisons)?;
        first_of(failures)?;
        asked.missing.ended(Outcome::from_answer(comparisons.0.iter().all(Comparison::is_clean)))
    }
}

/// Polls a requested comparison until it ends. `comparison` keeps the service's latest reply, also on an error.
async fn follow(broker: &Broker, comparison: &mut Comparison) -> anyhow::Result<()> {
    let mut last_progress = Instant::now();
    while comparison.is_under_way() {
        if last_progress.elapsed() > STALL_TIMEOUT {
            let text = format!("the comparison of {} has stalled: {comparison}", comparison.service);
            return Err(Failure::unreachable(text));
        }
        sleep(POLL_INTERVAL).await;
        let asked = control::ask_as(broker, &comparison.service, &ReconcileRequest { run: false }).await;
        let now: Comparison =
            asked.map_err(|error| error.during(format!("cannot follow the comparison of {}", comparison.service)))?;
        if (now.checked, &now.state) != (comparison.checked, &comparison.state) {
            say(&now);
            last_progress = Instant::now();
        }
        *comparison = now;
    }
    Ok(())
}

impl View for Comparison {
    type Of = Reconciliation;
}

impl Comparison {
    fn is_under_way(&self) -> bool {
        ["waiting", "running"].contains(&self.state.as_str())
    }

    /// Whether the comparison ended without an error and found no lost event.
    fn is_clean(&self) -> bool {
        self.lost == 0 && self.error.is_none() && !self.is_under_way()
    }
}

impl fmt::Display for Comparisons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|comparison| writeln!(f, "{comparison}"))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, checked, lost, republished, .. } = self;
        match self.state.as_str() {
            "never" => return write!(f, "{service}: never compared"),
            "waiting" => return write!(f, "{service}: waiting for a replica to compare"),
            "running" => write!(f, "{service}: comparing, {checked} events so far, {lost} lost")?,
            _ => write!(f, "{service}: {checked} events compared, {lost} lost, {republished} published again")?,
        }
        if let Some(error) = &self.error {
            write!(f, "\n  it could not be finished: {}", Escaped(error))?;
        }
        if let Some(ago) = self.verified_seconds_ago {
            write!(f, "\n  everything that was acknowledged was accounted for {} ago", seconds(ago))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn comparison(changes: &Value) -> Comparison {
        let mut answer = json!({
            "service": "payments", "build": "1", "instance": "x", "state": "done", "cause": "request", "checked": 200,
            "lost": 0, "republished": 0, "republished_total": 7, "error": null, "verified_seconds_ago": 15.0,
        });
        for (field, value) in changes.as_object().unwrap() {
            answer[field] = value.clone();
        }
        serde_json::from_value(answer).unwrap()
    }

    #[test]
    fn a_loss_an_error_or_a_running_comparison_is_not_clean() {
        assert!(comparison(&json!({})).is_clean());
        assert!(comparison(&json!({ "state": "never" })).is_clean());
        for changes in [json!({ "lost": 1, "republished": 1 }), json!({ "error": "no" }), json!({ "state": "running" })]
        {
            assert!(!comparison(&changes).is_clean(), "{changes}");
        }
    }

    #[test]
    fn a_loss_and_a_failure_are_reported_differently() {
        let lost = comparison(&json!({ "lost": 100, "republished": 100 }));
        let expected = "\
payments: 200 events compared, 100 lost, 100 published again
  everything that was acknowledged was accounted for 15.0 s ago";
        assert_eq!(lost.to_string(), expected);
        let failed = comparison(&json!({ "error": "no permission", "verified_seconds_ago": null }));
        let expected = "\
payments: 200 events compared, 0 lost, 0 published again
  it could not be finished: no permission";
        assert_eq!(failed.to_string(), expected);
        // Unknown fields are passed through to JSON.
        assert_eq!(serde_json::to_value(&lost).unwrap()["republished_total"], 7);
    }
}
