//! How an operation is asked for.

use clap::Args;
use serde_json::{Value, json};
use uuid::Uuid;

use super::Operation;
use crate::base::clock;
use crate::base::output::say;
use crate::client::broker::{Broker, RequestError};
use crate::client::control;

/// The code of what there is not.
const NOT_FOUND: u64 = 404;

/// For whom, under which id, and whether somebody is asked before.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "The operation")]
pub struct Order {
    /// Do it without asking
    #[arg(long, short)]
    pub yes: bool,
    /// Show what would be done, and do nothing
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// For whom it is recorded
    #[arg(long, value_name = "NAME", env = "USER", hide_env = true, default_value = "operator")]
    pub who: String,
    /// Makes a repetition of the same command one operation [default: a new id]
    #[arg(long, value_name = "UUID")]
    pub operation_id: Option<Uuid>,
}

impl Order {
    /// The operation of this id, when it was asked for before.
    ///
    /// # Errors
    /// When the service does not answer.
    pub(super) async fn earlier(&self, broker: &Broker, service: &str) -> Result<Option<Operation>, RequestError> {
        let Some(operation_id) = self.operation_id else { return Ok(None) };
        match control::ask_for(broker, service, "operation.show", &json!({ "operation_id": operation_id })).await {
            Ok(operation) => Ok(Some(operation)),
            Err(RequestError::Api { code: NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Has a service do what `verb` says.
    ///
    /// The id is told before: the operation may be at work although its answer is lost, and nothing else finds it.
    ///
    /// # Errors
    /// When the service does not answer, or refuses.
    pub async fn begin(
        &self,
        broker: &Broker,
        service: &str,
        verb: &str,
        details: Details<'_>,
    ) -> anyhow::Result<Operation> {
        let operation_id = self.operation_id.unwrap_or_else(clock::draw_id);
        say(format_args!("asking {service} for operation {operation_id}"));
        let asked = control::ask_for(broker, service, verb, &self.request(operation_id, details)).await;
        asked.map_err(|error| error.during(format!("operation {operation_id} of {service}")))
    }

    fn request(&self, operation_id: Uuid, details: Details<'_>) -> Value {
        let Details { token, reason, rate_per_second } = details;
        json!({
            "token": token, "operation_id": operation_id, "reason": reason, "who": self.who,
            "rate_per_second": rate_per_second,
        })
    }
}

/// What is to be done, why, and how fast.
#[derive(Debug, Clone, Copy)]
pub struct Details<'a> {
    /// Stands for the set that a preview showed.
    pub token: Uuid,
    /// For the record.
    pub reason: &'a str,
    /// Members per second; as the service likes without it.
    pub rate_per_second: Option<u16>,
}
