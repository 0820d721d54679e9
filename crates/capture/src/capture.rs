//! The contents of a capture: its header, flows, deliveries and gaps.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use envelope::{Timestamp, ids};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::StoredEvent;
use crate::state::Sections;

/// The most flows that a gap lists, which keeps the first line of a file short.
const GAP_FLOWS_MAX: usize = 100;

/// The flows of one file.
#[derive(Debug, Clone, PartialEq)]
pub struct Capture {
    /// None for a plain event log.
    pub header: Option<Header>,
    /// In the order of their first lines.
    pub flows: Vec<Flow>,
    /// The line of each event in the file, by id.
    pub lines: BTreeMap<Uuid, usize>,
}

/// Where a capture comes from, and what it lacks.
#[derive(Debug, Clone, PartialEq)]
pub struct Header {
    /// When it was taken.
    pub time: Timestamp,
    /// How its flows were selected, as text.
    pub selection: String,
    /// The build of each service that reported its deliveries. Those of any other service are not known. It also has the
    /// version of the commands that wrote the file, under names that no service can have.
    pub builds: BTreeMap<String, String>,
    /// The fields that hold pseudonyms.
    pub pseudonyms: Vec<String>,
    /// The parts that could not be captured.
    pub gaps: Vec<Gap>,
}

/// Something that a capture lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// The reason for the gap.
    pub cause: GapCause,
    /// The service whose data is missing, if the gap concerns only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// A description, from the first flow that has the gap.
    pub detail: String,
    /// How many flows have it.
    pub count: usize,
    /// The first hundred of them.
    pub flows: Vec<Uuid>,
}

/// Why a capture lacks something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GapCause {
    /// Events are no longer in the stream.
    Expired,
    /// A service did not report its deliveries and its state.
    NoAnswer,
    /// A service could not export its state.
    NoState,
    /// Events about other keys than the flow's own were not looked for in the whole stream.
    Unread,
}

/// One flow and those that it has started: their events, and what the services read and did.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Flow {
    /// Its id. The events of linked flows may have other correlation ids.
    pub id: Uuid,
    /// The state that each service's handlers read, by service. [`state`](crate::state) converts it without rounding.
    pub states: BTreeMap<String, Value>,
    /// In stream order.
    pub events: Vec<StoredEvent>,
    /// The deliveries that did not end in plain success.
    pub deliveries: Vec<Delivery>,
    /// The order of the transactions of each service that did not follow stream order.
    pub turns: Vec<Turn>,
}

/// The position of one transaction among those of its service in a flow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The occurrence that was delivered, or that a request or a timer published.
    pub event: Uuid,
    /// The service.
    pub service: String,
    /// Its subscriber, operation or timer.
    pub name: String,
    /// From 1.
    pub position: usize,
}

/// How one subscriber ended with one event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The service.
    pub service: String,
    /// Its subscriber.
    pub subscriber: String,
    /// The occurrence id of the event.
    pub event: Uuid,
    /// How it ended.
    pub ending: Ending,
    /// Why, as a code.
    pub reason: Option<String>,
    /// The last failure.
    pub error: Option<String>,
}

/// How a delivery ended, or how far it had come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Ending {
    /// Plain success.
    Handled,
    /// The handler decided to change nothing.
    NoEffect,
    /// The event had not been delivered yet.
    Pending,
    /// It failed, and has attempts left.
    Retrying,
    /// It is parked until an operator acts, a new build is deployed, or an earlier event is handled.
    Parked,
    /// It was rejected, or its retries are exhausted.
    Dead,
    /// It was parked or dead, and an operator discarded it.
    Discarded,
}

impl Ending {
    /// Whether the handler failed, or could not be run.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Retrying | Self::Parked | Self::Dead | Self::Discarded)
    }
}

impl Header {
    /// The entry of [`builds`](Self::builds) that `meshctl capture` writes.
    pub const BY_CAPTURE: &str = "meshctl capture";
    /// The entry of [`builds`](Self::builds) in a file whose results come from a sandbox.
    pub const BY_REPLAY: &str = "meshctl replay";
    /// The entry of [`builds`](Self::builds) in a file that has the rows which its flows need from a dump.
    pub const BY_STANDALONE: &str = "meshctl replay --standalone";

    /// Notes that `command` of this release has written the file.
    pub fn add_writer(&mut self, command: &str) {
        self.builds.insert(command.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    }

    /// Whether the expected results come from a sandbox. They then follow from the file alone, so nothing is missing.
    pub fn is_from_replay(&self) -> bool {
        self.builds.contains_key(Self::BY_REPLAY)
    }

    /// Notes a gap of one flow. Gaps of one cause and service are counted together.
    pub fn add_gap(&mut self, cause: GapCause, service: Option<&str>, flow: Uuid, detail: String) {
        let known = self.gaps.iter_mut().find(|gap| gap.cause == cause && gap.service.as_deref() == service);
        let Some(gap) = known else {
            let service = service.map(str::to_owned);
            return self.gaps.push(Gap { cause, service, detail, count: 1, flows: vec![flow] });
        };
        gap.count += 1;
        if gap.flows.len() < GAP_FLOWS_MAX {
            gap.flows.push(flow);
        }
    }
}

impl Flow {
    /// The event with this id.
    pub fn event(&self, id: Uuid) -> Option<&StoredEvent> {
        self.events.iter().find(|event| event.id() == id)
    }

    /// The event that caused this one.
    pub fn cause_of(&self, event: &StoredEvent) -> Option<&StoredEvent> {
        self.event(event.metadata().causation_id?)
    }

    /// Whether it begins with an event by which another flow has started it.
    pub fn is_started_by_another(&self) -> bool {
        self.events.first().is_some_and(|first| self.comes_from_another(first))
    }

    /// Whether an event is about the flow's own key, and its headers name another flow as that of its cause.
    fn comes_from_another(&self, event: &StoredEvent) -> bool {
        let metadata = event.metadata();
        metadata.started_by().unwrap_or(metadata.correlation_id) != self.id && ids::is_flow_of(self.id, &metadata.key)
    }

    /// The events whose cause is neither in the flow nor in the one that started it, as when its beginning has expired.
    pub fn orphans(&self) -> impl Iterator<Item = &StoredEvent> {
        let caused = self.events.iter().filter(|event| event.metadata().causation_id.is_some());
        // A request may have published its first event under another key. All its further events name that one.
        let first = self.events.first().map(StoredEvent::metadata);
        let of_request = first.filter(|first| first.may_follow_another_key()).and_then(|first| first.causation_id);
        let caused = caused.filter(move |event| event.metadata().causation_id != of_request);
        caused.filter(|event| self.cause_of(event).is_none() && !self.comes_from_another(event))
    }

    /// The sections of a service's state.
    pub fn sections(&self, service: &str) -> Sections {
        Sections::of(self.states.get(service).cloned())
    }

    /// The tables of a service whose captured rows may be newer than those that the flow found.
    pub fn newer_tables(&self, service: &str) -> Vec<String> {
        let may_be_newer = |table: &&Value| {
            let is_recorded = table.get("mesh.steps").is_some() && table["mesh.rows"].get(0).is_none();
            !is_recorded && table["mesh.unchanged"] != true && table["mesh.incomplete"] != true
        };
        let tables = self.sections(service).tables;
        tables.iter().filter(may_be_newer).filter_map(|table| table["mesh.table"].as_str()).map(str::to_owned).collect()
    }

    /// The time to which a backup has to be restored for this flow. A replay sends a recorded request again, so the backup must
    /// not have its rows yet. It does need the rows of any other first transaction, which had committed when the stream got its
    /// event.
    pub fn restore_time(&self) -> Option<Timestamp> {
        let first = self.events.first()?;
        let requests = self.sections(first.service()).requests;
        if requests.iter().any(|request| request["mesh.event"] == first.occurrence().to_string()) {
            return Some(first.metadata().time);
        }
        // The stream's time is rounded down to a millisecond.
        Some((first.stored_at().as_offset() + Duration::from_millis(1)).into())
    }

    /// The recorded ending of a delivery.
    pub fn delivery(&self, service: &str, subscriber: &str, event: Uuid) -> Option<&Delivery> {
        let is_it = |known: &&Delivery| known.event == event && known.service == service;
        self.deliveries.iter().filter(is_it).find(|known| known.subscriber == subscriber)
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.flows.first(), self.count) {
            (Some(flow), 1) => write!(f, "flow {flow}: ")?,
            (Some(flow), count) => write!(f, "{count} flows, the first of them {flow}: ")?,
            (None, _) => {}
        }
        f.write_str(&crate::escape::plain(&self.detail))
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.ending {
            Ending::Handled => "handled",
            Ending::NoEffect => "no effect",
            Ending::Pending => "not delivered yet",
            Ending::Retrying => "retrying",
            Ending::Parked => "parked",
            Ending::Dead => "dead letter",
            Ending::Discarded => "discarded dead letter",
        })?;
        self.reason.iter().try_for_each(|reason| write!(f, " ({})", crate::escape::plain(reason)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{FLOW, event, id, time};

    #[test]
    fn the_events_of_a_request_under_a_further_key_are_no_orphans_but_reactions_are() {
        let derived = |ordinal: u32| {
            let sample = event(2, "shop.placed", "place", Some(1), "{}");
            let mut metadata = sample.metadata().clone();
            metadata.id = ids::derive(id(1), &metadata.emitter, ordinal);
            let mut raw = sample.raw().clone();
            raw.headers = metadata.to_headers().unwrap();
            StoredEvent::new(raw, u64::from(ordinal) + 2, time()).unwrap()
        };
        assert_eq!(Flow { id: FLOW, events: vec![derived(1), derived(2)], ..Flow::default() }.orphans().count(), 0);
        assert_eq!(Flow { id: FLOW, events: vec![derived(0), derived(1)], ..Flow::default() }.orphans().count(), 2);
    }
}
