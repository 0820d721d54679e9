//! `flows fire` and `flows unschedule`: reads the flows, and their scheduled events.

use clap::Args;
use client::broker::Broker;
use client::control::ask;
use client::declarations::Declarations;
use envelope::ids;
use flows::operator::{Subject, Wish};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::act::ListRequest;

use super::chosen::{Chosen, FLOWS_AT_ONCE, Which};
use super::services::unanswered;
use super::{KEY_FLAG, event_name};

/// The arguments of `flows fire` and `flows unschedule`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Scheduled {
    /// The scheduled event: HoldExpired, or seats.hold_expired. Of several with one key, the next is taken
    event: String,
    #[command(flatten)]
    which: Which,
}

impl Scheduled {
    pub(super) async fn read(
        &self,
        subject: fn(String) -> Subject,
        broker: &Broker,
        declarations: &Declarations,
    ) -> anyhow::Result<(Wish, Vec<Chosen>)> {
        let event = event_name::resolve(&self.event, &declarations.catalogue.services)?;
        let wish = Wish::new(subject(event), self.which.key.clone(), KEY_FLAG);
        let flows = self.which.read(broker, declarations).await?;
        let asked = stream::iter(flows).map(|flow| with_timers(broker, wish.service(), flow));
        let flows = asked.buffered(FLOWS_AT_ONCE).try_collect().await?;
        Ok((wish, flows))
    }
}

/// A service lists by the flow id in the headers, which linked flows may share. So the key has to show whose an event
/// is.
async fn with_timers(broker: &Broker, service: &str, mut flow: Chosen) -> anyhow::Result<Chosen> {
    let target = &mut flow.target;
    for &flow_id in &flow.header_ids {
        let choices = ask(broker, service, &ListRequest { flow_id }).await;
        for timer in choices.map_err(|error| unanswered(service, error))?.scheduled {
            if ids::is_flow_of(target.flow_id, &timer.key) || target.has_event_about(&timer.key) {
                target.timers.push(timer);
            } else {
                target.doubtful_timers.push(timer);
            }
        }
    }
    Ok(flow)
}
