//! `outbox retry`: returns failed events to the outbox.

use std::fmt;

use clap::Args;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::broker::Broker;
use client::operation::{Details, Order};
use client::services::{self, Asked};
use protocol::Reply;
use protocol::endpoint::Endpoint;
use protocol::operation::Action;
use protocol::outbox::{RetryFilter, RetryPreview};
use serde::Serialize;
use uuid::Uuid;

use crate::commands::received::Received;

/// The arguments of `outbox retry`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Retry {
    /// The event's id
    event_id: Option<Uuid>,
    /// Only this key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Only this event type, including its major version
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Select every failed event
    #[arg(long)]
    all: bool,
    /// The reason to record
    #[arg(long, value_name = "TEXT", default_value = "none given")]
    because: String,
    #[command(flatten)]
    order: Order,
}

type Preview = Received<Reply<RetryPreview>>;

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Previews(Vec<Preview>);

impl Retry {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let Asked { answered, missing } = self.found(broker).await?;
        let filter = RetryFilter { event_id: self.event_id, key: self.key, event_type: self.event_type };
        let requests = answered.into_keys().map(|service| (service, filter.clone())).collect();
        let (asked, mut work) = self.order.look::<Preview>(broker, requests, missing).await?;
        let previews = Previews(asked.answered.into_values().collect());
        let missing = asked.missing;
        if self.order.dry_run {
            format.print(&previews)?;
            return missing.ended(Outcome::Yes);
        }
        let count: u64 = previews.0.iter().map(|preview| preview.content.eligible as u64).sum();
        if count > 0 {
            say(previews.to_string().trim_end());
            if !confirm(&broker.mesh, &format!("retry {count} events"), count, self.order.yes)? {
                say("nothing was done");
                return Ok(Outcome::No);
            }
        }
        for preview in &previews.0 {
            let Some(token) = preview.content.token else { continue };
            let details = Details { action: Action::Retry, token, reason: &self.because, rate_per_second: None };
            work.add(self.order.begin(broker, &preview.service, details).await);
        }
        let all_right = work.tell(format)?;
        missing.ended(Outcome::from_answer(all_right && !previews.are_truncated()))
    }

    async fn found(&self, broker: &Broker) -> anyhow::Result<Asked<()>> {
        let narrowed = self.event_id.is_some() || self.key.is_some() || self.event_type.is_some();
        if !narrowed && self.service.is_none() && !self.all {
            return Err(Failure::usage("which events? Name one, a key, a type or a service, or pass --all"));
        }
        services::find(broker, self.service.as_deref(), Endpoint::OutboxPreview).await
    }
}

impl Previews {
    /// Whether more events failed than one retry can process, so that some will remain.
    fn are_truncated(&self) -> bool {
        self.0.iter().any(|preview| preview.content.more)
    }
}

impl fmt::Display for Previews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for preview in &self.0 {
            let Reply { service, content: RetryPreview { eligible, included, more, .. }, .. } = &preview.parsed;
            writeln!(f, "{service}: {eligible} to retry")?;
            if *included > 0 {
                writeln!(f, "  {included} of them included as earlier events of the same keys")?;
            }
            if *more {
                writeln!(f, "  more events match than one retry can process: run it again afterwards")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_truncated_preview_is_reported() {
        let preview = |more: bool| -> Preview {
            let preview = json!({
                "service": "orders", "action": "retry", "token": null, "eligible": 7, "included": 2, "more": more
            });
            serde_json::from_value(preview).unwrap()
        };
        assert!(!Previews(vec![preview(false)]).are_truncated());
        let cut = Previews(vec![preview(false), preview(true)]);
        assert!(cut.are_truncated());
        let expected = "\
orders: 7 to retry
  2 of them included as earlier events of the same keys
orders: 7 to retry
  2 of them included as earlier events of the same keys
  more events match than one retry can process: run it again afterwards
";
        assert_eq!(cut.to_string(), expected);
    }
}
