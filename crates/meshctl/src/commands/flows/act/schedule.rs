//! `flows fire` and `flows unschedule`: finds the scheduled events to act on.

use clap::Args;
use client::broker::Broker;
use client::declarations::Declarations;
use contracts::Roles;
use control::act::{Action, Timer};
use envelope::ids;
use flows::acts::{NextTimer, next_timers};
use flows::display_name;
use futures_util::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use super::batch::{self, Batch};
use super::chosen::{Chosen, FLOWS_AT_ONCE, Which};
use super::event_name;

/// The arguments of `flows fire` and `flows unschedule`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Scheduled {
    /// The scheduled event: HoldExpired, or seats.hold_expired. Of several with one key, the next is taken
    event: String,
    #[command(flatten)]
    which: Which,
}

/// The change to a scheduled event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Fire,
    Unschedule,
}

impl Scheduled {
    pub(super) async fn plan(
        &self,
        change: Change,
        operation_id: Uuid,
        broker: &Broker,
        declarations: &Declarations,
    ) -> anyhow::Result<Batch> {
        let event = event_name::resolve(&self.event, &declarations.catalogue.services)?;
        let service = Roles::owner(&event);
        let flows = self.which.read(broker, declarations).await?;
        let asked = stream::iter(&flows).map(|flow| timers_of(broker, service, flow));
        let timers: Vec<Vec<Timer>> = asked.buffered(FLOWS_AT_ONCE).try_collect().await?;
        let mut batch = Batch::new(operation_id, service, format!("{} {event}", change.subcommand()));
        for (flow, timers) in flows.iter().zip(timers) {
            let all = next_timers(timers, &event);
            let wanted: Vec<&NextTimer> = all.iter().filter(|next| self.wants(flow, &next.timer)).collect();
            if wanted.is_empty() {
                let key = self.which.key.as_ref().unwrap_or(&flow.name);
                batch.add(flow, key, Err(why_none(flow, &event, &all)), Vec::new());
            }
            for NextTimer { timer, later, .. } in wanted {
                let remark = (*later > 0).then(|| format!("later ones that stay as they are: {later}"));
                batch.add(flow, &timer.key, Ok(change.action(timer)), Vec::from_iter(remark));
            }
        }
        Ok(batch)
    }

    /// A service lists by the flow id in the headers, which linked flows may share. So the key has to show whose an
    /// event is.
    fn wants(&self, flow: &Chosen, timer: &Timer) -> bool {
        match &self.which.key {
            Some(key) => timer.key == *key,
            None => ids::flow(&timer.key) == flow.flow_id || flow.has_event_about(&timer.key),
        }
    }
}

impl Change {
    fn subcommand(self) -> &'static str {
        match self {
            Self::Fire => "fire",
            Self::Unschedule => "unschedule",
        }
    }

    fn action(self, timer: &Timer) -> Action {
        match self {
            Self::Fire => Action::Fire { key: timer.key.clone(), event_id: timer.event_id },
            Self::Unschedule => Action::Unschedule { key: timer.key.clone(), event_id: timer.event_id },
        }
    }
}

/// Why a flow has no scheduled event to act on. `others` are those of the same name that were not wanted.
fn why_none(flow: &Chosen, event: &str, others: &[NextTimer]) -> String {
    let name = display_name(event);
    match others.first() {
        Some(other) => {
            format!("{name} is scheduled only about other keys, such as {}; --key names one", other.timer.key)
        }
        None if flow.timeline.is_none() => format!("no {name} is scheduled, and the stream has no such flow"),
        None => format!("no {name} is scheduled"),
    }
}

async fn timers_of(broker: &Broker, service: &str, flow: &Chosen) -> anyhow::Result<Vec<Timer>> {
    let mut timers = Vec::new();
    for flow_id in flow.header_ids() {
        timers.extend(batch::choices(broker, service, flow_id).await?.scheduled);
    }
    Ok(timers)
}
