//! Selects the flows of an act, by name or by filter, and reads what a request needs of each.

use std::collections::BTreeSet;

use capture::StoredEvent;
use capture::personal::PersonalValues;
use clap::Args;
use cli_base::clock;
use cli_base::outcome::Failure;
use cli_base::output::say;
use client::broker::Broker;
use client::declarations::Declarations;
use client::message::event_at;
use flows::Timeline;
use flows::operator::Target;
use futures_util::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use crate::commands::flows::index::Index;
use crate::commands::flows::list::Selector;
use crate::commands::flows::name::FlowName;
use crate::commands::flows::read;

/// How many flows are read, or asked about, at a time.
pub(super) const FLOWS_AT_ONCE: usize = 16;

/// Selects flows by name or by filter.
#[derive(Debug, Clone, Args)]
pub(super) struct Which {
    /// The flows, each by the key that started it or by its id; or else select them with the filters
    #[arg(value_name = "FLOW", required_unless_present = "Selector", conflicts_with = "Selector")]
    flows: Vec<FlowName>,
    /// The key of the event if that is not the flow's own, such as that of a part, or of a flow whose events have
    /// left the stream; for one flow only
    #[arg(long, value_name = "KEY", conflicts_with = "Selector")]
    pub(super) key: Option<String>,
    #[command(flatten)]
    selector: Selector,
}

/// A flow to act on.
#[derive(Debug)]
pub(super) struct Chosen {
    pub(super) target: Target,
    /// `None` if the stream has none of its events. They may have expired while it still waits for a scheduled one.
    pub(super) timeline: Option<Timeline>,
    /// The ids under which services know the flow. Without `start_flow`, a linked flow's headers name the one that
    /// started it.
    pub(super) header_ids: BTreeSet<Uuid>,
    /// The personal values that are known of it.
    pub(super) personal: PersonalValues,
}

impl Which {
    pub(super) fn is_by_filter(&self) -> bool {
        self.flows.is_empty()
    }

    /// The flows, each once. Those of a filter are oldest first.
    pub(super) async fn read(&self, broker: &Broker, declarations: &Declarations) -> anyhow::Result<Vec<Chosen>> {
        if self.key.is_some() && self.flows.len() > 1 {
            return Err(Failure::usage("--key takes one flow"));
        }
        if self.is_by_filter() {
            let index = Index::open(broker).await;
            let mut timelines = self.selector.flows(broker, index.as_ref(), declarations, |flow| flow).await?;
            timelines.sort_by_key(|timeline| timeline.started_at);
            say(format_args!("flows selected by {}: {}", self.selector, timelines.len()));
            let chosen = stream::iter(timelines).map(|timeline| Chosen::of(broker, timeline, declarations));
            return chosen.buffered(FLOWS_AT_ONCE).try_collect().await;
        }
        let mut seen = BTreeSet::new();
        let mut chosen = Vec::new();
        for name in &self.flows {
            let name = name.look_up(broker).await?;
            if seen.insert(name.id()) {
                chosen.push(Chosen::named(broker, &name, declarations).await?);
            }
        }
        Ok(chosen)
    }
}

impl Chosen {
    pub(super) async fn named(broker: &Broker, name: &FlowName, declarations: &Declarations) -> anyhow::Result<Self> {
        let kinds = declarations.kinds();
        let name = &name.look_up(broker).await?;
        match read::anywhere(broker, &kinds, name, read::OTHER_KEYS_SCAN_MAX).await?.timeline(&kinds, clock::now()) {
            Some(timeline) => Self::of(broker, timeline, declarations).await,
            None => Ok(Self {
                target: Target::without_events(name.id(), name.to_string()),
                timeline: None,
                header_ids: [name.id()].into(),
                personal: PersonalValues::for_masking(),
            }),
        }
    }

    async fn of(broker: &Broker, timeline: Timeline, declarations: &Declarations) -> anyhow::Result<Self> {
        let mut events = timeline.events.iter().filter(|event| !event.is_act());
        let mut ends = Vec::new();
        for end in [events.next(), events.next_back()].into_iter().flatten() {
            ends.extend(event_at(broker, end.stream_sequence).await?.and_then(Result::ok));
        }
        // A timeline that a filter has selected has no bodies.
        let mut personal = PersonalValues::for_masking();
        let bodies = timeline.events.iter().map(|event| event.data.to_string().into_bytes());
        for body in bodies.chain(ends.iter().map(|event| event.raw().body.clone())) {
            personal.learn(&body, &declarations.personal_fields);
        }
        let target = Target::of_timeline(&timeline, ends.iter().map(StoredEvent::metadata));
        let header_ids = ends.iter().map(|event| event.metadata().correlation_id).chain([target.flow_id]).collect();
        Ok(Self { target, timeline: Some(timeline), header_ids, personal })
    }
}
