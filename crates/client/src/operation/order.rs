//! Previews an operation and starts it. Every service is previewed before any starts, and one that fails holds up no other.

use std::collections::BTreeMap;

use clap::Args;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::say;
use protocol::operation::{Action, ShowRequest, Start, StartRequest};
use protocol::{Request, View};
use uuid::Uuid;

use super::{Operation, Work};
use crate::broker::{Broker, RequestError};
use crate::control;
use crate::services::{Asked, Missing};

/// A service's error code for an unknown operation.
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
    pub async fn look<P: View>(
        &self,
        broker: &Broker,
        requests: BTreeMap<String, impl Request<Reply = P::Of>>,
        missing: Missing,
    ) -> anyhow::Result<(Asked<P>, Work)> {
        let is_alone = requests.len() == 1 && missing.is_nothing();
        let mut asked = Asked::without(missing);
        let mut work = Work::default();
        for (service, request) in requests {
            let preview = match self.earlier(broker, &service).await {
                Ok(Some(earlier)) => {
                    work.add(Ok(earlier));
                    continue;
                }
                Ok(None) => control::ask_as(broker, &service, &request).await,
                Err(error) => Err(error),
            };
            match preview {
                Err(error) if is_alone => return Err(error.during(format!("cannot get a preview from {service}"))),
                preview => asked.take(service, preview),
            }
        }
        for (service, why) in asked.missing.by_name() {
            say(format_args!("continuing without {service}: {why}; retry it separately with `--service {service}`"));
        }
        if asked.answered.is_empty() && work.is_nothing() {
            asked.missing.ended(Outcome::No)?;
        }
        Ok((asked, work))
    }

    /// The existing operation with this id, if it was requested before.
    ///
    /// # Errors
    /// When the service does not answer.
    async fn earlier(&self, broker: &Broker, service: &str) -> Result<Option<Operation>, RequestError> {
        let Some(operation_id) = self.operation_id else { return Ok(None) };
        match control::ask_as(broker, service, &ShowRequest { operation_id }).await {
            Ok(operation) => Ok(Some(operation)),
            Err(RequestError::Api { code: NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Starts the operation.
    ///
    /// The id is printed first, because the operation may be running even if the reply is lost.
    ///
    /// # Errors
    /// When the service does not reply, or refuses.
    pub async fn begin(&self, broker: &Broker, service: &str, details: Details<'_>) -> anyhow::Result<Operation> {
        let operation_id = self.operation_id.unwrap_or_else(clock::draw_id);
        say(format_args!("asking {service} for operation {operation_id}"));
        let asked = control::ask_as(broker, service, &self.request(operation_id, details)).await;
        asked.map_err(|error| error.during(format!("operation {operation_id} of {service}")))
    }

    fn request(&self, operation_id: Uuid, details: Details<'_>) -> Start {
        let Details { action, token, reason, rate_per_second } = details;
        let request =
            StartRequest { token, operation_id, reason: reason.to_owned(), who: self.who.clone(), rate_per_second };
        Start { action, request }
    }
}

/// The parameters of an operation.
#[derive(Debug, Clone, Copy)]
pub struct Details<'a> {
    /// The action that was previewed.
    pub action: Action,
    /// Identifies the set that a preview selected.
    pub token: Uuid,
    /// The reason to record.
    pub reason: &'a str,
    /// Items per second; `None` for the service's default.
    pub rate_per_second: Option<u16>,
}
