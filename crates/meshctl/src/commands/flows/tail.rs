//! `flows tail`: prints events as they are stored, one per line.

use std::collections::BTreeSet;
use std::fmt;

use clap::Args;
use envelope::json::Json;
use envelope::{DecodeError, Timestamp, ids};
use flows::{RecordedEvent, display_name, summary};
use replay::personal::{PersonalValues, Scope};
use serde::Serialize;
use uuid::Uuid;

use super::exact;
use super::name::FlowName;
use crate::base::outcome::Outcome;
use crate::base::output::{Escaped, Format, reader_gone, say};
use crate::client::broker::Broker;
use crate::client::reader::Following;

/// The arguments of `flows tail`.
#[derive(Debug, Clone, Args)]
pub struct Tail {
    /// Only this flow's events on its own key; give that key, such as an order id or a booking code, or the flow's id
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
    flow_id: Uuid,
    key: String,
    caused_by: Option<Uuid>,
    #[serde(rename = "type")]
    event_type: String,
    service: String,
    speaker: String,
    data: Json,
    #[serde(skip)]
    fact: String,
    #[serde(skip)]
    summary: String,
}

impl Tail {
    pub(super) async fn run(
        self,
        broker: &Broker,
        personal: &BTreeSet<String>,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let flow_id = self.flow.as_ref().map(FlowName::id);
        let filter = self.flow.filter(|flow| !flow.may_be_derived()).map_or("evt.>".to_owned(), |flow| flow.subjects());
        let mut messages = match self.all {
            true => Following::from_the_first(broker, &filter).await?,
            false => Following::from_now_on(broker, &filter).await?,
        };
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
                Ok(event) if flow_id.is_none_or(|flow| flow == event.metadata.correlation_id) => {
                    format.print_line(&Line::new(event, exact::body(&message), personal))?;
                    left -= 1;
                }
                Ok(_) => {}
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
    fn new(event: RecordedEvent, data: Json, personal: &BTreeSet<String>) -> Self {
        let mut summary = summary::of_json(&data, &event.metadata.key, personal);
        if ids::flow(&event.metadata.key) != event.metadata.correlation_id {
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
            caused_by: event.metadata.causation_id,
            event_type: event.metadata.event_type.to_string(),
            service: event.service().to_owned(),
            speaker: event.publisher().to_owned(),
            fact: event.qualified_name(),
            summary,
            key: event.metadata.key,
            data,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stored_at, flow_id, key, service, fact: event, summary, .. } = self;
        let flow = if ids::flow(key) == *flow_id { key } else { &flow_id.to_string() };
        let line = format!("{stored_at}  {flow}  {service:<10}  {:<17}  {}", display_name(event), Escaped(summary));
        f.write_str(line.trim_end())
    }
}
