//! Long-running operations in a service (redrive, discard, retry): started once, then polled until they end.

mod order;
mod work;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use cli_base::outcome::Failure;
use cli_base::output::{Escaped, Progress, say};
use protocol::View;
use protocol::operation::ShowRequest;
pub use protocol::operation::Trouble;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;
use uuid::Uuid;

use crate::broker::Broker;
use crate::control;
pub use order::{Details, Order};
pub use work::Work;

/// How often a running operation is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// An operation and its progress, as its service reports it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// The service that runs it.
    pub service: String,
    /// Its id.
    pub operation_id: Uuid,
    /// `redrive`, `discard` or `retry`.
    pub action: String,
    /// `running`, `finished` or `stopped`.
    pub state: String,
    /// Why it stopped early.
    pub stop_reason: Option<String>,
    /// The reason that the operator gave.
    pub reason: String,
    /// The name of the requester.
    pub requested_by: String,
    /// When it was requested.
    pub requested_at: String,
    /// The number of items: dead letters or outbox rows.
    #[serde(default)]
    pub total: u64,
    /// The number of items with each outcome.
    #[serde(default)]
    pub outcomes: BTreeMap<String, u64>,
    /// The first items that did not succeed.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
    /// The reply's other fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

impl View for Operation {
    type Of = protocol::operation::Progress;
}

impl Operation {
    /// Whether it finished and every item succeeded.
    pub fn is_right(&self) -> bool {
        let stayed = ["failed", "waits", "refused"].iter().any(|outcome| self.outcomes.contains_key(*outcome));
        self.state == "finished" && !stayed
    }

    fn done(&self) -> u64 {
        self.outcomes.values().sum()
    }

    /// Polls until the operation ends, or makes no progress for `patience`. It continues in the service either way.
    ///
    /// # Errors
    /// When the service stops replying or makes no progress. `self` then holds the last state reported.
    pub async fn follow(&mut self, broker: &Broker, patience: Duration) -> anyhow::Result<()> {
        let mut bar = Progress::new("done", self.total);
        if self.state == "running" {
            say(format_args!(
                "{} is running operation {}; it continues if you interrupt this command",
                self.service, self.operation_id
            ));
        }
        let request = ShowRequest { operation_id: self.operation_id };
        let mut done_before = self.done();
        let mut moved_at = Instant::now();
        while self.state == "running" {
            bar.at(self.done());
            if done_before != self.done() {
                done_before = self.done();
                moved_at = Instant::now();
            } else if moved_at.elapsed() >= patience {
                let Self { service, operation_id, .. } = self;
                return Err(Failure::unreachable(format!(
                    "{service} is still running operation {operation_id}: `meshctl dead operation {service} {operation_id}` \
                     shows its progress"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let asked = control::ask_as(broker, &self.service, &request).await;
            *self = asked.map_err(|error| error.during(format!("cannot follow operation {}", self.operation_id)))?;
        }
        Ok(())
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, operation_id, action, state, total, .. } = self;
        write!(f, "{service}: {action} of {total} {state}")?;
        if let Some(reason) = &self.stop_reason {
            write!(f, " ({})", Escaped(reason))?;
        }
        let open = total.saturating_sub(self.done());
        let outcomes = self.outcomes.iter().map(|(outcome, count)| format!("{count} {}", outcome_label(outcome)));
        let mut outcomes: Vec<String> = outcomes.collect();
        if open > 0 {
            outcomes.push(format!("{open} not done"));
        }
        if !outcomes.is_empty() {
            write!(f, ": {}", outcomes.join(", "))?;
        }
        let who = Escaped(&self.requested_by);
        let why = Escaped(&self.reason);
        write!(f, "\n  operation {operation_id} of {who} at {}: {why}", self.requested_at)?;
        for trouble in &self.troubles {
            let subscriber = trouble.subscriber.as_deref().unwrap_or_default();
            let detail = Escaped(trouble.detail.as_deref().unwrap_or("no detail"));
            write!(f, "\n  {service}/{} {subscriber} {}: {detail}", trouble.member, trouble.outcome)?;
        }
        Ok(())
    }
}

/// The label of an outcome, worded to follow a count.
fn outcome_label(outcome: &str) -> &str {
    match outcome {
        "settled" => "settled before",
        "waits" => "waiting",
        "returned" => "back in the outbox",
        other => other,
    }
}

/// A list of operations.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Operations(pub Vec<Operation>);

impl Operations {
    /// Whether all [succeeded](Operation::is_right).
    pub fn are_right(&self) -> bool {
        self.0.iter().all(Operation::is_right)
    }
}

impl fmt::Display for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("nothing to do");
        }
        self.0.iter().try_for_each(|operation| writeln!(f, "{operation}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn operation(state: &str, outcomes: &Value, troubles: &Value) -> Operation {
        serde_json::from_value(json!({
            "service": "payments", "build": "1", "instance": "x", "operation_id": Uuid::from_u128(1), "action": "redrive",
            "state": state, "stop_reason": null, "reason": "fixed", "requested_by": "kim",
            "requested_at": "2026-01-31T09:30:00Z", "finished_at": null, "rate_per_second": 20, "total": 4,
            "outcomes": outcomes, "troubles": troubles,
        }))
        .unwrap()
    }

    #[test]
    fn an_operation_prints_the_outcomes_of_its_items() {
        let trouble = json!([{
            "member": 17, "event_id": Uuid::from_u128(2), "subscriber": "charge-customer", "outcome": "failed",
            "detail": "no such account"
        }]);
        let stopped = operation("stopped", &json!({ "redriven": 1, "settled": 1, "failed": 1 }), &trouble);
        let expected = "\
payments: redrive of 4 stopped: 1 failed, 1 redriven, 1 settled before, 1 not done
  operation 00000000-0000-0000-0000-000000000001 of kim at 2026-01-31T09:30:00Z: fixed
  payments/17 charge-customer failed: no such account";
        assert_eq!(stopped.to_string(), expected);
        assert_eq!(serde_json::to_value(&stopped).unwrap()["rate_per_second"], 20, "unknown fields are passed through");
    }

    #[test]
    fn an_operation_succeeds_only_if_finished_with_no_item_left() {
        assert!(operation("finished", &json!({ "redriven": 3, "settled": 1 }), &json!([])).is_right());
        for (state, outcomes) in [
            ("stopped", json!({ "redriven": 4 })),
            ("finished", json!({ "redriven": 3, "failed": 1 })),
            ("finished", json!({ "redriven": 3, "waits": 1 })),
            ("finished", json!({ "redriven": 3, "refused": 1 })),
        ] {
            assert!(!operation(state, &outcomes, &json!([])).is_right(), "{state} {outcomes}");
        }
    }
}
