//! `dead operations` and `dead operation`: the audit trail of operations.

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::operation::{Operation as Recorded, Work};
use client::{control, services};
use protocol::Reply;
use protocol::operation::{ListRequest, Operations as List, Overview, ShowRequest, StopRequest};
use uuid::Uuid;

/// The arguments of `dead operations`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Operations {
    /// The service [default: all]
    service: Option<String>,
}

/// The arguments of `dead operation`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Operation {
    /// The service
    service: String,
    /// The operation's id
    operation_id: Uuid,
    /// Stop the operation; its remaining items are not processed
    #[arg(long)]
    stop: bool,
    /// The name to record as the requester
    #[arg(long, value_name = "NAME", env = "USER", hide_env = true, default_value = "operator")]
    who: String,
}

impl Operations {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let asked = services::ask::<Reply<List>>(broker, self.service.as_deref(), &ListRequest {}).await?;
        let mut recorded = Work::default();
        for (service, reply) in asked.answered {
            for Overview { operation_id, .. } in reply.content.operations {
                let result = one(broker, &service, operation_id).await;
                let has_failed = result.is_err();
                recorded.add(result);
                if has_failed {
                    break;
                }
            }
        }
        recorded.tell(format)?;
        asked.missing.ended(Outcome::Yes)
    }
}

impl Operation {
    pub(super) async fn run(self, broker: &Broker, format: Format) -> anyhow::Result<Outcome> {
        let recorded = if self.stop {
            let request = StopRequest { operation_id: self.operation_id, who: self.who };
            let asked = control::ask_as(broker, &self.service, &request).await;
            asked.map_err(|error| error.during(format!("{} did not stop it", self.service)))?
        } else {
            one(broker, &self.service, self.operation_id).await?
        };
        format.print(&recorded)?;
        Ok(Outcome::from_answer(recorded.state == "running" || recorded.is_right()))
    }
}

async fn one(broker: &Broker, service: &str, operation_id: Uuid) -> anyhow::Result<Recorded> {
    let asked = control::ask_as(broker, service, &ShowRequest { operation_id }).await;
    asked.map_err(|error| error.during(format!("cannot ask {service} for operation {operation_id}")))
}
