//! The timeline of one flow, derived from its events alone.

mod ending;
mod text;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use envelope::{Timestamp, ids};
use sagamesh_contracts::flow::Flow;
use serde::Serialize;
use uuid::Uuid;

use super::anomaly;
use super::course::Course;
use super::event::{RecordedEvent, service_of};
use super::kinds::{FlowKind, Kinds};
use super::lineage::Lineage;
use super::matching::{Matching, Rule};
use super::occurrence::{Occurrence, fold};
use super::parts::Parts;
use super::progress::{Expected, Progress};
use super::state::{self, FlowState};
use super::summary::summary;

pub use super::timeline_event::TimelineEvent;
pub use ending::Ending;
pub use text::{Text, section};

/// One flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Timeline {
    /// The correlation id of all its events; of an order flow, the order.
    pub flow_id: Uuid,
    /// Which kind of flow it is, by the event that it begins with.
    pub kind: Option<String>,
    /// Its state.
    pub state: FlowState,
    /// Whether it has ended and nothing is owed any more.
    pub finished: bool,
    /// The events that end it, `<domain>.<event>`, first one first. Those before a reopening do not count.
    pub ended_with: Vec<String>,
    /// When its first event happened.
    pub started_at: Timestamp,
    /// From the first event to the last, in milliseconds.
    pub duration_ms: i64,
    /// Its events, in the order of the stream. One that was published in several major versions appears once.
    #[serde(rename = "facts")]
    pub events: Vec<TimelineEvent>,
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
    ///
    /// Events of other flows do not enter it. Those about its key fill the gaps in that key's sequence, and those with
    /// which it has started other flows answer its steps.
    pub fn of(flow_id: Uuid, all_events: Vec<RecordedEvent>, kinds: &Kinds, now: Timestamp) -> Option<Self> {
        let (mut own, elsewhere): (Vec<_>, Vec<_>) =
            all_events.into_iter().partition(|event| event.metadata.correlation_id == flow_id);
        own.sort_by_key(|event| event.stream_sequence);
        let occurrences = fold(own);
        let started_at = occurrences.first()?.event.metadata.time;
        let events = entries(&occurrences, started_at, kinds);
        let steps = events.iter().filter(|event| !event.is_act());
        let mut timeline = Self {
            flow_id,
            kind: None,
            state: FlowState::Undeclared,
            finished: false,
            ended_with: Vec::new(),
            started_at,
            duration_ms: steps.map(|event| event.delay_ms).max().unwrap_or_default(),
            events,
            expected: Vec::new(),
            anomalies: Vec::new(),
            unread: None,
        };
        if let Some(kind) = timeline.kind_in(kinds) {
            timeline.follow(kind, &occurrences, &elsewhere, now);
        }
        timeline.anomalies.extend(BTreeSet::from_iter(occurrences.iter().filter_map(|it| anomaly::gave_up(&it.event))));
        timeline.anomalies.extend(contradictions(&occurrences, &timeline.events));
        timeline.anomalies.extend(misnumbered(flow_id, &timeline.events, &elsewhere));
        Some(timeline)
    }

    /// The kind that its first entry event begins.
    pub(crate) fn kind_in<'k>(&self, kinds: &'k Kinds) -> Option<&'k FlowKind> {
        self.events.iter().find_map(|event| kinds.begun_by(event.qualified_name()))
    }

    /// Sets all that depends on the flow's kind.
    fn follow(&mut self, kind: &FlowKind, occurrences: &[Occurrence], elsewhere: &[RecordedEvent], now: Timestamp) {
        let events = &self.events;
        let scheduled = occurrences.iter().zip(events).filter(|(it, _)| it.event.metadata.is_scheduled());
        let scheduled: BTreeSet<u64> = scheduled.map(|(_, event)| event.first_sequence()).collect();
        let started = started(self.flow_id, occurrences, elsewhere);
        let mut course = Course::of(kind, self.flow_id, events);
        if course.ends.is_empty()
            && let Some(end) = started.iter().find(|it| kind.is_terminal(it) && !kind.shared_ends.contains(*it))
        {
            course.end(kind, end, events.len());
        }
        let progress = Progress { kind, course: &course, flow_id: self.flow_id, events, now };
        self.expected = progress.open_steps(&scheduled, &started);
        self.state = state::of(kind, &course, events, &self.expected, now);
        self.finished = !self.state.is_open();
        self.anomalies.extend(anomaly::several_ends(&course.clash));
        self.anomalies.extend(repeated_ends(kind, events));
        self.kind = Some(kind.flow.name.clone());
        self.ended_with = course.ends;
    }

    /// The parts of its open steps, for those steps that have any. Call it before [`Timeline::expect_scheduled`], whose entries
    /// are no steps.
    pub fn parts(&self) -> Vec<Parts> {
        if self.expected.is_empty() {
            return Vec::new();
        }
        let lineage = Lineage::new(self.flow_id, &self.events);
        self.expected.iter().filter_map(|step| Parts::of(step, &step.matching(&lineage, &self.ended_with))).collect()
    }

    /// Whether each occurrence of an effect has its undo, matched as the answers of a step are.
    pub fn is_undone(&self, effect: &str, undo: &str) -> bool {
        let lineage = Lineage::new(self.flow_id, &self.events);
        let expect = [undo.to_owned()];
        let rule =
            Rule { after: effect, given: None, expect: &expect, owner: service_of(undo), ends: &self.ended_with };
        Matching::new(&lineage, rule).open().count() == 0
    }

    /// Marks the timeline as partial: only the events about the flow's own key were read, and `unread` others were skipped.
    pub fn without_other_keys(mut self, unread: u64) -> Self {
        // A cause may be among the unread events.
        let missing: BTreeSet<String> = self.events.iter().filter_map(missing_cause).collect();
        self.anomalies.retain(|anomaly| !missing.contains(anomaly));
        Self { unread: Some(unread), ..self }
    }

    /// How long after `now` its state changes if no further event comes. `now` is the time that it was derived for.
    pub fn next_change_in_ms(&self, kinds: &Kinds, now: Timestamp) -> Option<i64> {
        let kind = self.kind_in(kinds).filter(|_| self.state.is_open())?;
        let course = Course::of(kind, self.flow_id, &self.events);
        let deadline = state::deadline_in_ms(kind, &course, &self.events, now).filter(|left| *left >= 0);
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
        let own = self.events.iter().find(|event| ids::is_flow_of(self.flow_id, &event.key));
        own.map_or_else(|| self.flow_id.to_string(), |event| event.key.clone())
    }

    /// Whether an event of this name, `<domain>.<event>`, is in it.
    pub fn has(&self, event: &str) -> bool {
        self.events.iter().any(|known| known.qualified_name() == event)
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
            publisher: event.publisher().to_owned(),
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

/// The names of the events with which a flow has started others.
fn started(flow_id: Uuid, occurrences: &[Occurrence], elsewhere: &[RecordedEvent]) -> BTreeSet<String> {
    if elsewhere.is_empty() {
        return BTreeSet::new();
    }
    let own: HashSet<Uuid> = occurrences.iter().flat_map(Occurrence::messages).map(|it| it.metadata.id).collect();
    let is_started = |event: &&RecordedEvent| {
        event.metadata.causation_id.is_some_and(|cause| own.contains(&cause))
            || event.metadata.started_by() == Some(flow_id)
    };
    elsewhere.iter().filter(is_started).map(RecordedEvent::qualified_name).collect()
}

/// The events that have two bodies, or lack their cause.
fn contradictions(occurrences: &[Occurrence], events: &[TimelineEvent]) -> Vec<String> {
    let mut found = Vec::new();
    for (occurrence, event) in occurrences.iter().zip(events) {
        let conflict = |other: &u64| anomaly::conflict(event.qualified_name(), event.stream_sequence, *other);
        found.extend(event.conflicts.iter().map(conflict));
        if !occurrence.event.may_lack_cause() {
            found.extend(missing_cause(event));
        }
    }
    found
}

fn missing_cause(event: &TimelineEvent) -> Option<String> {
    event
        .caused_by
        .filter(|_| event.because_of.is_none())
        .map(|cause| anomaly::missing_cause(event.qualified_name(), cause))
}

/// The ends that recur about one key. A flow that fans out may end once for each of its keys.
fn repeated_ends(kind: &FlowKind, events: &[TimelineEvent]) -> Vec<String> {
    let mut names: HashMap<&str, u64> = HashMap::new();
    let mut ends: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for event in events {
        let name = event.qualified_name();
        *names.entry(name).or_default() += 1;
        if kind.is_terminal(name) {
            *ends.entry((name, &event.key)).or_default() += 1;
        }
    }
    let count_of = |name: &str| names.get(name).copied().unwrap_or_default();
    let repeated = ends.into_iter().filter_map(|((end, _), count)| anomaly::repeated_end(kind, end, count, count_of));
    Vec::from_iter(repeated.collect::<BTreeSet<_>>())
}

/// Repeats and gaps in the sequence numbers that a service gives to its events about one key.
///
/// A gap lies between two numbers that were seen: events before the first may belong to an earlier flow, or have expired. Gaps
/// count only for the flow's own key, since other flows publish events about other keys too.
fn misnumbered(flow_id: Uuid, events: &[TimelineEvent], elsewhere: &[RecordedEvent]) -> Vec<String> {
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
                _ if !ids::is_flow_of(flow_id, key) => {}
                _ => found.extend(anomaly::gaps(service, key, pair[0] + 1, pair[1] - 1, elsewhere)),
            }
        }
    }
    found
}
