//! The surroundings of one flow: the flows that it is linked with, and the events about its key in others. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use capture::personal::{PersonalValues, Scope};
use cli_base::text::{Escaped, table};
use envelope::json::Json;
use envelope::{Timestamp, ids};
use flows::links::Link;
use flows::timeline::section;
use flows::{Kinds, RecordedEvent, Timeline, TimelineEvent, display_name, summary};
use serde::Serialize;
use uuid::Uuid;

use super::reading::Reading;
use super::unhandled::FailedDelivery;

/// The most started flows that a folded text lists.
const STARTED_SHOWN: usize = 10;

/// The flows that started one flow, and those that it started.
#[derive(Debug, Default, Serialize)]
pub(super) struct Linked {
    /// There are several if its key has been through a flow more than once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    started_by: Vec<Starter>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    started: Vec<Started>,
}

#[derive(Debug, Serialize)]
struct Starter {
    flow_id: Uuid,
    /// Its key, or its id if its beginning was not read.
    key: String,
    /// Whether too few events were read to tell it from the flows that descend from it.
    presumed: bool,
}

#[derive(Debug, Serialize)]
struct Started {
    flow_id: Uuid,
    key: String,
    /// Its first event, `<domain>.<event>`.
    event: String,
    /// Null if its events were not read, or it is of no known kind.
    finished: Option<bool>,
    ended_with: Vec<String>,
}

impl Linked {
    /// `started` has the [timelines](started_timelines) of the flows that it has started.
    pub(super) fn new(reading: &Reading, started: &[Timeline]) -> Self {
        let starter = |link: &Link| Starter {
            flow_id: link.started_by,
            key: reading.name_of(link.started_by),
            presumed: link.caused_by.is_some() && !reading.has_causes,
        };
        let started = |link: &Link| {
            let position = started.binary_search_by_key(&link.flow_id, |flow| flow.flow_id).ok();
            let flow = position.map(|at| &started[at]).filter(|flow| flow.kind.is_some() && reading.unread.is_none());
            Started {
                flow_id: link.flow_id,
                key: link.key.clone(),
                event: link.event.clone(),
                finished: flow.map(|flow| flow.finished),
                ended_with: flow.map(|flow| flow.ended_with.clone()).unwrap_or_default(),
            }
        };
        Self {
            started_by: reading.links.starters(reading.flow_id).iter().map(starter).collect(),
            started: reading.links.started(reading.flow_id).iter().map(started).collect(),
        }
    }

    /// Writes its section. Of many started flows, a folded text has the first few, the unfinished ones first.
    pub(super) fn write(&self, f: &mut fmt::Formatter<'_>, is_folded: bool, personal: &PersonalValues) -> fmt::Result {
        let mut lines: Vec<String> = self.started_by.iter().map(ToString::to_string).collect();
        let mut started: Vec<&Started> = self.started.iter().collect();
        if is_folded && started.len() > STARTED_SHOWN {
            started.sort_by_key(|flow| flow.finished);
            started.truncate(STARTED_SHOWN);
        }
        lines.extend(started.iter().map(ToString::to_string));
        if started.len() < self.started.len() {
            lines.push(format!("and {} more, which --unfold shows", self.started.len() - started.len()));
        }
        section(f, "linked flows", lines.iter().map(|line| personal.mask(line, Scope::Key)))
    }
}

/// The timelines of the flows that one has started, ordered by id.
pub(super) fn started_timelines(reading: &Reading, kinds: &Kinds, now: Timestamp) -> Vec<Timeline> {
    let timeline = |(flow_id, events): (&Uuid, &Vec<RecordedEvent>)| Timeline::of(*flow_id, events.clone(), kinds, now);
    reading.started.iter().filter_map(timeline).collect()
}

impl fmt::Display for Starter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "started by {}", self.key)?;
        if self.presumed {
            f.write_str(", or by a flow that descends from it; --all reads enough to tell")?;
        }
        Ok(())
    }
}

impl fmt::Display for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "started {} with {}", self.key, display_name(&self.event))?;
        let ends: Vec<String> = self.ended_with.iter().map(|event| display_name(event)).collect();
        match self.finished {
            Some(true) => write!(f, ": finished with {}", ends.join(" and ")),
            Some(false) => f.write_str(": not finished"),
            None => Ok(()),
        }
    }
}

/// The events about a key in other flows than its own.
#[derive(Debug, Default, Serialize)]
pub(super) struct Elsewhere {
    #[serde(rename = "elsewhere", skip_serializing_if = "Vec::is_empty")]
    events: Vec<ForeignEvent>,
    /// Their dead letters.
    #[serde(rename = "failed_elsewhere", skip_serializing_if = "Vec::is_empty")]
    pub(super) failed: Vec<FailedDelivery>,
}

#[derive(Debug, Serialize)]
struct ForeignEvent {
    flow_id: Uuid,
    /// That flow's key, or its id if its beginning was not read.
    flow: String,
    id: Uuid,
    #[serde(rename = "type")]
    event_type: String,
    service: String,
    #[serde(rename = "speaker")]
    publisher: String,
    time: Timestamp,
    stream_sequence: u64,
    phrase: String,
    data: Json,
    #[serde(skip)]
    whole: TimelineEvent,
}

impl Elsewhere {
    /// Those about the key of the flow that was read, in stream order. An event's copies and versions count as one.
    pub(super) fn new(reading: &Reading, kinds: &Kinds, personal_fields: &BTreeSet<String>, now: Timestamp) -> Self {
        let mut by_flow: BTreeMap<Uuid, Vec<RecordedEvent>> = BTreeMap::new();
        for event in reading.events.iter().filter(|event| ids::is_flow_of(reading.flow_id, &event.metadata.key)) {
            by_flow.entry(event.metadata.correlation_id).or_default().push(event.clone());
        }
        // A flow that has merely an equal key is about something else.
        by_flow.retain(|flow_id, _| !ids::namesakes(reading.flow_id).contains(flow_id));
        let body = |stream_sequence: u64| reading.bodies.get(&stream_sequence).cloned().unwrap_or_default();
        let mut events = Vec::new();
        for flow in by_flow.into_iter().filter_map(|(flow_id, events)| Timeline::of(flow_id, events, kinds, now)) {
            events.extend(flow.events.into_iter().map(|event| ForeignEvent {
                flow_id: flow.flow_id,
                flow: reading.name_of(flow.flow_id),
                id: event.id,
                event_type: event.event_type.clone(),
                service: event.service.clone(),
                publisher: event.publisher.clone(),
                time: event.time,
                stream_sequence: event.stream_sequence,
                phrase: summary::of_json(&body(event.newest_sequence()), &event.key, personal_fields),
                data: body(event.stream_sequence),
                whole: event,
            }));
        }
        events.sort_by_key(|event| event.stream_sequence);
        Self { events, failed: Vec::new() }
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &TimelineEvent> {
        self.events.iter().map(|event| &event.whole)
    }

    /// Writes a section with a line for each event about `key`, and for each of their dead letters.
    pub(super) fn write(&self, f: &mut fmt::Formatter<'_>, key: &str, personal: &PersonalValues) -> fmt::Result {
        if self.events.is_empty() {
            return Ok(());
        }
        let row = |event: &ForeignEvent| {
            let name = display_name(&event.event_type);
            let origin = format!("{}, in the flow {}", event.publisher, personal.mask(&event.flow, Scope::Key));
            [event.time.to_string(), event.service.clone(), name, event.phrase.clone(), origin]
        };
        write!(f, "\nabout {} in other flows:\n{}", Escaped(key), table("  ", self.events.iter().map(row)))?;
        for letter in &self.failed {
            writeln!(f, "  dead letter: {}", Escaped(personal.mask(&letter.to_string(), Scope::Key)))?;
        }
        Ok(())
    }
}
