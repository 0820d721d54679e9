//! `flows publish`: plans an offered event for each flow.

use std::collections::BTreeSet;

use clap::Args;
use cli_base::outcome::Failure;
use client::broker::Broker;
use client::declarations::Declarations;
use contracts::Roles;
use control::act::{Action, Offered};
use flows::display_name;
use uuid::Uuid;

use super::batch::{self, Batch};
use super::chosen::{Chosen, Which};
use super::event_name;

/// The arguments of `flows publish`.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub(crate) struct Publish {
    /// The event: CancellationRequested, or orders.cancellation_requested. The flows must be of one kind, which
    /// --type with their entry event selects
    event: String,
    /// The fields of its body as a JSON object, for every flow. The service fills in the key's field
    #[arg(long, value_name = "JSON", default_value = "{}", value_parser = flows::acts::body)]
    data: String,
    #[command(flatten)]
    which: Which,
}

impl Publish {
    pub(super) async fn plan(
        &self,
        operation_id: Uuid,
        broker: &Broker,
        declarations: &Declarations,
    ) -> anyhow::Result<Batch> {
        let event = event_name::resolve(&self.event, &declarations.catalogue.services)?;
        let service = Roles::owner(&event);
        let offer = offer(broker, service, &event).await?;
        let flows = self.which.read(broker, declarations).await?;
        if self.which.is_by_filter() {
            require_one_kind(&flows)?;
        }
        let mut batch = Batch::new(operation_id, service, format!("publish {event}"));
        batch.contract = jsonschema::options().should_validate_formats(true).build(&offer.schema).ok();
        for flow in &flows {
            let key = self.which.key.as_ref().unwrap_or(&flow.name);
            // A mistyped key would begin a flow, and the id of a flow is no key.
            let action = if self.which.key.is_some() || flow.has_event_about(key) {
                Ok(Action::Publish { event: event.clone(), key: key.clone(), body: self.data.clone() })
            } else {
                Err("the stream has no event about this key; if they have expired, name it with --key".to_owned())
            };
            batch.add(flow, key, action, Vec::new());
        }
        Ok(batch)
    }
}

/// Asks the service for its offer, because the declarations may be older than its build.
async fn offer(broker: &Broker, service: &str, event: &str) -> anyhow::Result<Offered> {
    let offered = batch::choices(broker, service, Uuid::nil()).await?.offered;
    if let Some(offer) = offered.iter().find(|offer| offer.event == event) {
        return Ok(offer.clone());
    }
    let names: Vec<String> = offered.iter().map(|offer| display_name(&offer.event)).collect();
    let others = if names.is_empty() { "no event".to_owned() } else { format!("only {}", names.join(", ")) };
    Err(Failure::usage(format!(
        "{service} offers {others} to operators; {} needs the mark `offered` in its code",
        display_name(event)
    )))
}

/// Any key fits an event's contract, so a filter that is too wide would publish an order's event about a concert.
fn require_one_kind(flows: &[Chosen]) -> anyhow::Result<()> {
    let timelines = flows.iter().filter_map(|flow| flow.timeline.as_ref());
    let kinds: BTreeSet<&str> = timelines.map(|timeline| timeline.kind.as_deref().unwrap_or("undeclared")).collect();
    if kinds.len() > 1 {
        return Err(Failure::usage(format!(
            "the filters select several kinds of flow ({}): add --type with the event that begins one kind",
            Vec::from_iter(kinds).join(", ")
        )));
    }
    Ok(())
}
