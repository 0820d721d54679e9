//! `outbox`: shows unpublished events, explains what blocks them, and retries failed ones.

mod retry;
mod why;

use std::fmt;

use clap::{Args, Subcommand};
use cli_base::outcome::Outcome;
use cli_base::output::seconds;
use cli_base::output::{Escaped, Format};
use client::broker::Broker;
use client::services;
use client::target::Target;
use project::permissions::OPERATOR;
use protocol::View;
use protocol::outbox::OutboxRequest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The subcommands of `outbox`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Show each outbox's backlog, its age and what blocks it; exits 1 if an event has exhausted its retries
    Status(Status),
    /// Show where an event is and what blocks it; exits 1 if the event is unknown
    Why(why::Why),
    /// Retry failed events, ahead of the later events of their keys; exits 1 if one remains
    Retry(retry::Retry),
}

/// The arguments of `outbox status`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Status {
    /// The service [default: all]
    service: Option<String>,
}

/// The outbox status that a service reports. Unknown fields are passed through to JSON output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outbox {
    /// The service.
    pub(crate) service: String,
    /// The number of unpublished events.
    pub(crate) pending: u64,
    /// The age of the oldest unpublished event.
    pub(crate) oldest_pending_seconds: f64,
    /// The number of events that exhausted their retries.
    pub(crate) failed: u64,
    /// The relay leases, by bucket group.
    #[serde(default)]
    pub(crate) groups: Vec<Group>,
    /// Keys whose next event failed and will be retried.
    #[serde(default)]
    pub(crate) backing_off: Vec<BlockingEvent>,
    /// Events that exhausted their retries; later events of their keys wait behind them.
    #[serde(default)]
    pub(crate) dead: Vec<BlockingEvent>,
    /// The reply's other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The lease on one bucket group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Group {
    /// The label of the instance that holds the lease, if any.
    pub(crate) label: Option<String>,
    /// Negative when the lease has expired.
    pub(crate) expires_in_seconds: Option<f64>,
    /// The reply's other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// An event that blocks its key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BlockingEvent {
    /// The key.
    pub(crate) key: String,
    /// Publish attempts so far.
    pub(crate) attempts: i64,
    /// The last error of an event that will be retried.
    pub(crate) last_error: Option<String>,
    /// The last error of an event that exhausted its retries.
    pub(crate) error: Option<String>,
    /// The reply's other fields.
    #[serde(flatten)]
    pub(crate) rest: Map<String, Value>,
}

/// The outbox statuses of the queried services.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Outboxes(Vec<Outbox>);

/// Runs the subcommand.
///
/// # Errors
/// When a service does not answer.
pub(crate) async fn run(subcommand: Verb, target: &Target, format: Format) -> anyhow::Result<Outcome> {
    let broker = Broker::connect(target, OPERATOR).await?;
    match subcommand {
        Verb::Status(status) => status.run(&broker, format).await,
        Verb::Why(why) => why.run(&broker, format).await,
        Verb::Retry(retry) => retry.run(&broker, format).await,
    }
}

impl Status {
    async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let asked = services::ask::<Outbox>(broker, self.service.as_deref(), &OutboxRequest {}).await?;
        let outboxes = Outboxes(asked.answered.into_values().collect());
        format.print(&outboxes)?;
        asked.missing.ended(Outcome::from_answer(outboxes.0.iter().all(|outbox| outbox.failed == 0)))
    }
}

impl View for Outbox {
    type Of = protocol::outbox::Outbox;
}

impl Outbox {
    /// The number of bucket groups that no relay holds.
    pub(crate) fn abandoned_groups(&self) -> usize {
        let abandoned = |group: &&Group| group.expires_in_seconds.is_none_or(|seconds| seconds < 0.0);
        self.groups.iter().filter(abandoned).count()
    }
}

impl fmt::Display for Outboxes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|outbox| writeln!(f, "{outbox}"))
    }
}

impl fmt::Display for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} pending", self.service, self.pending)?;
        if self.pending > 0 {
            write!(f, ", the oldest for {}", seconds(self.oldest_pending_seconds))?;
        }
        write!(f, ", {} failed", self.failed)?;
        let abandoned = self.abandoned_groups();
        if abandoned > 0 {
            write!(f, "\n  {abandoned} of {} bucket groups have no relay", self.groups.len())?;
        }
        for held in &self.backing_off {
            let error = Escaped(held.last_error.as_deref().unwrap_or("no error recorded"));
            write!(f, "\n  key {} backs off after {} attempts: {error}", Escaped(&held.key), held.attempts)?;
        }
        for held in &self.dead {
            let error = Escaped(held.error.as_deref().unwrap_or("no error recorded"));
            write!(
                f,
                "\n  key {} waits behind an event that failed after {} attempts: {error}",
                Escaped(&held.key),
                held.attempts
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_status_names_what_blocks_the_outbox() {
        let outbox: Outbox = serde_json::from_value(json!({
            "service": "payments", "build": "1", "instance": "x", "pending": 3, "oldest_pending_seconds": 61.25,
            "failed": 1, "sent_last_hour": 7,
            "groups": [
                { "bucket_group": 0, "owner": "x", "label": "payments-0", "epoch": 4, "expires_in_seconds": 7.5 },
                { "bucket_group": 1, "owner": null, "label": null, "epoch": 4, "expires_in_seconds": null },
                { "bucket_group": 2, "owner": "y", "label": "payments-1", "epoch": 4, "expires_in_seconds": -2.0 }
            ],
            "backing_off": [
                { "key": "k1", "event_id": "e", "attempts": 4, "last_error": "no stream", "waiting_seconds": 9.0 }
            ],
            "dead": [{
                "key": "k2", "event_id": "e", "event_type": "payments.refund_issued.v1", "attempts": 20,
                "error": "too large", "dead_for_seconds": 90.0
            }]
        }))
        .unwrap();
        let expected = "\
payments: 3 pending, the oldest for 61.2 s, 1 failed
  2 of 3 bucket groups have no relay
  key k1 backs off after 4 attempts: no stream
  key k2 waits behind an event that failed after 20 attempts: too large";
        assert_eq!(outbox.to_string(), expected);
        // Unknown fields are passed through to JSON.
        assert_eq!(serde_json::to_value(&outbox).unwrap()["sent_last_hour"], 7);
    }
}
