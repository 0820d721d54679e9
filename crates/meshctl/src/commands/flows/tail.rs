//! `flows tail`: prints events as they are stored, one per line.

use std::fmt;

use capture::personal::{PersonalValues, Scope};
use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format, reader_gone, say};
use client::broker::Broker;
use client::declarations::Declarations;
use client::reader::Following;
use envelope::json::Json;
use envelope::{DecodeError, Metadata, Timestamp, ids};
use flows::links::{Links, Placement};
use flows::{Kinds, RecordedEvent, acts, display_name, summary};
use protocol::act;
use serde::Serialize;
use uuid::Uuid;

use super::exact;
use super::name::FlowName;

/// The links are forgotten after this many events of linked flows, which take about 50 MB.
const LINKED_EVENTS_MAX: usize = 200_000;

/// The arguments of `flows tail`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Tail {
    /// Only the events about this key, such as an order id or a booking code; or give a flow's id
    #[arg(long, value_name = "KEY")]
    flow: Option<FlowName>,
    /// Start with the stored events, instead of the next one
    #[arg(long)]
    all: bool,
    /// Stop after this many events [default: at Ctrl-C, or when the reader of the output ends]
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

/// One line of output.
#[derive(Debug, Serialize)]
struct Line {
    stream_sequence: u64,
    stored_at: Timestamp,
    time: Timestamp,
    id: Uuid,
    /// Shared by the major versions of a dual-published event; `None` for a single version.
    occurrence_id: Option<Uuid>,
    /// The flow that its header names.
    flow_id: Uuid,
    /// The flow that it belongs to, if that is another.
    #[serde(skip_serializing_if = "Option::is_none")]
    linked_flow_id: Option<Uuid>,
    /// Its header `ce-startedby`.
    #[serde(skip_serializing_if = "Option::is_none")]
    started_by: Option<Uuid>,
    key: String,
    caused_by: Option<Uuid>,
    #[serde(rename = "type")]
    event_type: String,
    service: String,
    #[serde(rename = "speaker")]
    publisher: String,
    data: Json,
    #[serde(skip)]
    event: String,
    #[serde(skip)]
    summary: String,
    /// The flow that has started its own with it.
    #[serde(skip)]
    starter: Option<Uuid>,
}

/// Places events among the flows for as long as the command runs.
#[derive(Debug, Default)]
struct RecentLinks {
    links: Links,
    linked_events: usize,
}

impl RecentLinks {
    fn place(&mut self, kinds: &Kinds, event: &RecordedEvent) -> Placement {
        if self.linked_events >= LINKED_EVENTS_MAX {
            *self = Self::default();
        }
        let placement = self.links.place(kinds, &event.metadata);
        let is_linked = placement.link.is_some() || placement.flow_id != event.metadata.correlation_id;
        self.linked_events += usize::from(is_linked);
        placement
    }
}

impl Tail {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let flow_id = self.flow.as_ref().map(FlowName::id);
        // A key may not have started its flow yet, so it stands for all of its flows.
        let is_key = self.flow.as_ref().is_some_and(FlowName::is_key);
        let is_wanted = |wanted: Uuid, placed: Uuid, event: &Metadata| {
            let is_namesake = ids::namesakes(wanted).contains(&placed);
            if is_namesake { is_key || placed == wanted } else { ids::is_flow_of(wanted, &event.key) }
        };
        let filter = self.flow.filter(|flow| !flow.may_be_derived()).map_or("evt.>".to_owned(), |flow| flow.subjects());
        let mut messages = match self.all {
            true => Following::from_the_first(broker, &filter).await?,
            false => Following::from_now_on(broker, &filter).await?,
        };
        let kinds = declarations.kinds();
        let mut links = RecentLinks::default();
        let mut left = self.count.unwrap_or(u64::MAX);
        while left > 0 {
            let message = tokio::select! {
                message = messages.next() => message?,
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    return Ok(Outcome::Yes);
                }
                () = reader_gone() => return Ok(Outcome::Yes),
            };
            match RecordedEvent::read(&message) {
                Ok(event) => {
                    let placement = links.place(&kinds, &event);
                    if flow_id.is_none_or(|flow| is_wanted(flow, placement.flow_id, &event.metadata)) {
                        format.print_line(&Line::new(event, placement, exact::body(&message), declarations))?;
                        left -= 1;
                    }
                }
                Err(error) => say(format_args!("{}: {}", message.subject, Escaped(with_causes(&error)))),
            }
        }
        Ok(Outcome::Yes)
    }
}

/// Formats the error with its chain of causes.
fn with_causes(error: &DecodeError) -> String {
    let causes = std::iter::successors(std::error::Error::source(error), |error| error.source());
    causes.fold(format!("not an event: {error}"), |text, cause| format!("{text}: {cause}"))
}

impl Line {
    fn new(event: RecordedEvent, placement: Placement, data: Json, declarations: &Declarations) -> Self {
        let personal = &declarations.personal_fields;
        let mut summary = summary::of_json(&data, &event.metadata.key, personal);
        if let Some(phrase) = act::is_record(&event.metadata).then(|| acts::phrase(&event.data)).flatten() {
            summary = phrase;
        } else if !ids::is_flow_of(placement.flow_id, &event.metadata.key) {
            let mut values = PersonalValues::for_masking();
            values.learn(data.to_string().as_bytes(), personal);
            summary = format!("[{}] {summary}", values.mask(&event.metadata.key, Scope::Key));
        }
        Self {
            stream_sequence: event.stream_sequence,
            stored_at: event.stored_at,
            time: event.metadata.time,
            id: event.metadata.id,
            occurrence_id: event.metadata.occurrence_id,
            flow_id: event.metadata.correlation_id,
            linked_flow_id: Some(placement.flow_id).filter(|flow| *flow != event.metadata.correlation_id),
            started_by: event.metadata.started_by(),
            starter: placement.link.map(|link| link.started_by),
            caused_by: event.metadata.causation_id,
            event_type: event.metadata.event_type.to_string(),
            service: event.service().to_owned(),
            publisher: event.publisher().to_owned(),
            event: event.qualified_name(),
            summary,
            key: event.metadata.key,
            data,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stored_at, key, service, event, summary, .. } = self;
        let flow_id = self.linked_flow_id.unwrap_or(self.flow_id);
        let flow = if ids::is_flow_of(flow_id, key) { key } else { &flow_id.to_string() };
        let line = format!("{stored_at}  {flow}  {service:<10}  {:<17}  {}", display_name(event), Escaped(summary));
        f.write_str(line.trim_end())?;
        self.starter.iter().try_for_each(|starter| write!(f, "  (started by the flow {starter})"))
    }
}
