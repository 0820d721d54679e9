//! Previews an operation and starts it. Every service is previewed before any starts, and one that fails holds up no other.

use std::collections::BTreeMap;

use ::control::Endpoint;
use ::control::operation::{ShowRequest, StartRequest};
use clap::Args;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Operation, Work};
use crate::base::clock;
use crate::base::outcome::Outcome;
use crate::base::output::say;
use crate::client::broker::{Broker, RequestError};
use crate::client::control;
use crate::client::services::{Asked, Missing};

/// The code of what there is not.
const NOT_FOUND: u64 = 404;

/// The flags that all operations share.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "The operation")]
pub struct Order {
    /// Skip the confirmation prompt
    #[arg(long, short)]
    pub yes: bool,
    /// Show what would be done, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// The name to record as the requester
    #[arg(long, value_name = "NAME", env = "USER", hide_env = true, default_value = "operator")]
    pub who: String,
    /// Idempotency key: repeating a command with the same id starts no second operation [default: a new id]
    #[arg(long, value_name = "UUID")]
    pub operation_id: Option<Uuid>,
}

impl Order {
    /// Requests a preview from each service. `missing` are the services that are already left out; one that fails joins
    /// them, with a hint on standard error. A service that already has this operation id returns that operation
    /// instead.
    ///
    /// # Errors
    /// When no service returns a preview. With a single service, its own error.
    pub async fn look<P: DeserializeOwned>(
        &self,
        broker: &Broker,
        verb: &str,
        questions: BTreeMap<String, Value>,
        missing: Missing,
    ) -> anyhow::Result<(Asked<P>, Work)> {
        let is_alone = questions.len() == 1 && missing.is_nothing();
        let (mut asked, mut work) = (Asked::without(missing), Work::default());
        for (service, question) in questions {
            let told = match self.earlier(broker, &service).await {
                Ok(Some(earlier)) => {
                    work.add(Ok(earlier));
                    continue;
                }
                Ok(None) => control::ask_for(broker, &service, verb, &question).await,
                Err(error) => Err(error),
            };
            match told {
                Err(error) if is_alone => return Err(error.during(format!("cannot ask {service} what it would do"))),
                told => asked.take(service, told),
            }
        }
        for (service, why) in asked.missing.by_name() {
            say(format_args!("going on without {service}: {why}; ask it again alone, with `--service {service}`"));
        }
        if asked.answered.is_empty() && work.is_nothing() {
            asked.missing.ended(Outcome::No)?;
        }
        Ok((asked, work))
    }

    /// The operation of this id, when it was asked for before.
    ///
    /// # Errors
    /// When the service does not answer.
    async fn earlier(&self, broker: &Broker, service: &str) -> Result<Option<Operation>, RequestError> {
        let Some(operation_id) = self.operation_id else { return Ok(None) };
        match control::ask_for(broker, service, Endpoint::OperationShow.name(), &json!(ShowRequest { operation_id }))
            .await
        {
            Ok(operation) => Ok(Some(operation)),
            Err(RequestError::Api { code: NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Starts the operation by calling the endpoint `verb`.
    ///
    /// The id is printed first, because the operation may be running even if the reply is lost.
    ///
    /// # Errors
    /// When the service does not reply, or refuses.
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
        json!(StartRequest { token, operation_id, reason: reason.to_owned(), who: self.who.clone(), rate_per_second })
    }
}

/// The parameters of an operation.
#[derive(Debug, Clone, Copy)]
pub struct Details<'a> {
    /// Identifies the set that a preview selected.
    pub token: Uuid,
    /// The reason to record.
    pub reason: &'a str,
    /// Items per second; `None` for the service's default.
    pub rate_per_second: Option<u16>,
}
