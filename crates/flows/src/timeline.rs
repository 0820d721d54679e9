//! The timeline of one flow, derived from its events alone.

mod text;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use contracts::flow::Flow;
use envelope::{Timestamp, ids};
use serde::Serialize;
use uuid::Uuid;

use super::anomaly;
use super::event::{RecordedEvent, service_of};
use super::kinds::Kinds;
use super::lineage::Lineage;
use super::matching::{Matching, Rule};
use super::occurrence::{Occurrence, fold};
use super::parts::Parts;
use super::progress::{self, Expected};
use super::state::{self, FlowState};
use super::summary::summary;

pub use super::timeline_event::TimelineEvent;
pub use text::{Text, section};

/// One flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Timeline {
    /// The correlation id of all its events; of an order flow, the order.
    pub flow_id: Uuid,
    /// Which declared kind of flow it is, by the event that it begins with.
    pub kind: Option<String>,
    /// Its state.
    pub state: FlowState,
    /// Whether it has ended and nothing is owed any more.
    pub finished: bool,
    /// The events that end it, `<domain>.<event>`, first one first.
    pub ended_with: Vec<String>,
    /// When its first event happened.
    pub started_at: Timestamp,
    /// From the first event to the last, in milliseconds.
    pub duration_ms: i64,
    /// Its events, in the order of the stream. One that was published in several major versions appears once.
    pub facts: Vec<TimelineEvent>,
    /// The open steps, most urgent first.
    pub expected: Vec<Expected>,
    /// Anomalies, as sentences.
    pub anomalies: Vec<String>,
    /// The number of events that were stored since the flow began and were not read. They may include its events about other
    /// keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unread: Option<u64>,
}

impl Timeline {
    /// As [`Timeline::of`] where only the flows are known, so that failures and compensations are inferred from their steps.
    pub fn new(flow_id: Uuid, events: Vec<RecordedEvent>, flows: &[Flow], now: Timestamp) -> Option<Self> {
        Self::of(flow_id, events, &Kinds::new(&[], flows, BTreeSet::new()), now)
    }

    /// The timeline of the flow `flow_id` at `now`. `None` when none of the events belongs to the flow.
    pub fn of(flow_id: Uuid, all_events: Vec<RecordedEvent>, kinds: &Kinds, now: Timestamp) -> Option<Self> {
        let mut all_events: Vec<RecordedEvent> =
            all_events.into_iter().filter(|event| event.metadata.correlation_id == flow_id).collect();
        all_events.sort_by_key(|event| event.stream_sequence);
        let occurrences = fold(all_events);
        let started_at = occurrences.first()?.event.metadata.time;
        let events = entries(&occurrences, started_at, kinds);
        let kind = events.iter().find_map(|event| kinds.begun_by(event.qualified_name()));
        let flow = kind.map(|kind| &kind.flow);
        let scheduled = occurrences.iter().zip(&events).filter(|(it, _)| it.event.metadata.is_scheduled());
        let scheduled: BTreeSet<u64> = scheduled.map(|(_, event)| event.first_sequence()).collect();
        let progress = |kind| progress::of(kind, &Lineage::new(flow_id, &events), &scheduled, now);
        let (expected, ended_with) = kind.map(progress).unwrap_or_default();
        let mut found = Vec::from_iter(anomaly::several_ends(&ended_with));
        found.extend(flow.into_iter().flat_map(|flow| repeated_ends(flow, &events)));
        found.extend(anomalies(flow_id, &events, &scheduled));
        Some(Self {
            flow_id,
            kind: flow.map(|flow| flow.name.clone()),
            state: state::of(kind, &events, &expected, &ended_with, now),
            finished: !ended_with.is_empty() && expected.is_empty(),
            duration_ms: events.iter().map(|event| event.delay_ms).max().unwrap_or_default(),
            anomalies: found,
            started_at,
            ended_with,
            expected,
            facts: events,
            unread: None,
        })
    }

    /// The parts of its open steps, for those steps that have any. Call it before [`Timeline::expect_scheduled`], whose entries
    /// are no steps.
    pub fn parts(&self) -> Vec<Parts> {
        if self.expected.is_empty() {
            return Vec::new();
        }
        let lineage = Lineage::new(self.flow_id, &self.facts);
        self.expected.iter().filter_map(|step| Parts::of(step, &step.matching(&lineage, &self.ended_with))).collect()
    }

    /// Whether each occurrence of an effect has its undo, matched as the answers of a step are.
    pub fn is_undone(&self, effect: &str, undo: &str) -> bool {
        let (lineage, expect) = (Lineage::new(self.flow_id, &self.facts), [undo.to_owned()]);
        let rule =
            Rule { after: effect, given: None, expect: &expect, owner: service_of(undo), ends: &self.ended_with };
        Matching::new(&lineage, rule).open().count() == 0
    }

    /// Marks the timeline as partial: only the events about the flow's own key were read, and `unread` others were skipped.
    pub fn without_other_keys(mut self, unread: u64) -> Self {
        // A cause may be among the unread events.
        let missing: BTreeSet<String> = self.facts.iter().filter_map(missing_cause).collect();
        self.anomalies.retain(|anomaly| !missing.contains(anomaly));
        Self { unread: Some(unread), ..self }
    }

    /// How long after `now` its state changes if no further event comes. `now` is the time that it was derived for.
    pub fn next_change_in_ms(&self, kinds: &Kinds, now: Timestamp) -> Option<i64> {
        let kind = self.facts.iter().find_map(|event| kinds.begun_by(event.qualified_name()))?;
        let deadline = state::deadline_in_ms(&kind.flow, self.started_at, now);
        let left = match self.state {
            FlowState::Running | FlowState::Compensating => {
                self.expected.iter().map(|step| step.due_in_ms).chain(deadline).min()
            }
            FlowState::Late => deadline,
            _ => None,
        };
        left.map(|left| left.saturating_add(1))
    }

    /// Its name for people: the key that it started from, else its id.
    pub fn name(&self) -> String {
        let own = self.facts.iter().find(|event| ids::flow(&event.key) == self.flow_id);
        own.map_or_else(|| self.flow_id.to_string(), |event| event.key.clone())
    }

    /// Whether an event of this name, `<domain>.<event>`, is in it.
    pub fn has(&self, event: &str) -> bool {
        self.facts.iter().any(|known| known.qualified_name() == event)
    }
}

fn entries(occurrences: &[Occurrence], started_at: Timestamp, kinds: &Kinds) -> Vec<TimelineEvent> {
    let messages = occurrences.iter().flat_map(Occurrence::messages);
    let by_id: HashMap<Uuid, &RecordedEvent> = messages.map(|event| (event.metadata.id, event)).collect();
    let entry = |occurrence: &Occurrence| {
        let event = &occurrence.event;
        let metadata = &event.metadata;
        TimelineEvent {
            id: metadata.id,
            occurrence_id: metadata.occurrence(),
            event_type: metadata.event_type.to_string(),
            service: event.service().to_owned(),
            speaker: event.publisher().to_owned(),
            key: metadata.key.clone(),
            time: metadata.time,
            delay_ms: metadata.time.unix_millis() - started_at.unix_millis(),
            stream_sequence: event.stream_sequence,
            stored_at: event.stored_at,
            key_sequence: metadata.sequence,
            caused_by: metadata.causation_id,
            because_of: metadata.causation_id.and_then(|cause| by_id.get(&cause)).map(|cause| cause.qualified_name()),
            depth: depth(event, &by_id),
            phrase: summary(&occurrence.newest().data, &metadata.key, &kinds.personal_fields),
            data: event.data.clone(),
            twins: occurrence.newer_versions(),
            duplicates: occurrence.duplicates.clone(),
            conflicts: occurrence.conflicts.clone(),
        }
    };
    occurrences.iter().map(entry).collect()
}

/// The length of an event's known causation chain. Like the hops, it restarts at 1 with each round of a recurring flow.
/// The walk is bounded, in case another publisher made a cycle of causes.
fn depth(event: &RecordedEvent, by_id: &HashMap<Uuid, &RecordedEvent>) -> usize {
    let causes = std::iter::successors(Some(event), |event| by_id.get(&event.metadata.causation_id?).copied());
    let mut depth = 0;
    for effect in
        causes.take(by_id.len()).filter(|it| it.metadata.causation_id.is_some_and(|id| by_id.contains_key(&id)))
    {
        depth += 1;
        if effect.metadata.is_scheduled() && effect.metadata.hops <= 1 {
            break;
        }
    }
    depth
}

/// The events at the stream sequences `scheduled` may have waited for longer than the stream keeps their causes.
fn anomalies(flow_id: Uuid, events: &[TimelineEvent], scheduled: &BTreeSet<u64>) -> Vec<String> {
    let mut found = Vec::new();
    for event in events {
        found.extend(
            event
                .conflicts
                .iter()
                .map(|other| anomaly::conflict(event.qualified_name(), event.stream_sequence, *other)),
        );
        found.extend(missing_cause(event).filter(|_| !scheduled.contains(&event.first_sequence())));
    }
    found.extend(misnumbered(flow_id, events));
    found
}

fn missing_cause(event: &TimelineEvent) -> Option<String> {
    event
        .caused_by
        .filter(|_| event.because_of.is_none())
        .map(|cause| anomaly::missing_cause(event.qualified_name(), cause))
}

/// The ends that recur about one key. A flow that fans out may end once for each of its keys.
fn repeated_ends(flow: &Flow, events: &[TimelineEvent]) -> Vec<String> {
    let entries = events.iter().filter(|event| event.qualified_name() == flow.entry).count() as u64;
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for end in events.iter().filter(|event| flow.terminal.iter().any(|end| end == event.qualified_name())) {
        *counts.entry((end.qualified_name(), &end.key)).or_default() += 1;
    }
    let repeated = counts.into_iter().filter_map(|((end, _), count)| anomaly::repeated_end(end, count, entries));
    Vec::from_iter(repeated.collect::<BTreeSet<_>>())
}

/// Repeats and gaps in the sequence numbers that a service gives to its events about one key.
///
/// A gap lies between two numbers that were seen: events before the first may belong to an earlier flow, or have expired. Gaps
/// count only for the flow's own key, since other flows publish events about other keys too.
fn misnumbered(flow_id: Uuid, events: &[TimelineEvent]) -> Vec<String> {
    let mut numbers: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
    for event in events {
        numbers.entry((event.service.as_str(), event.key.as_str())).or_default().extend(event.key_sequences());
    }
    let mut found = Vec::new();
    for ((service, key), mut seen) in numbers {
        seen.sort_unstable();
        for pair in seen.windows(2) {
            match pair[1] - pair[0] {
                0 => found.push(anomaly::repeated_number(service, pair[0])),
                1 => {}
                _ if ids::flow(key) != flow_id => {}
                _ => found.push(anomaly::gap(service, pair[0] + 1, pair[1] - 1)),
            }
        }
    }
    found
}
