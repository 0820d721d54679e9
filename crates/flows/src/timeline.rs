//! The story of one flow, told from its facts alone.

mod text;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use contracts::flow::Flow;
use envelope::{Timestamp, ids};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use super::event::{RecordedEvent, display_name};
use super::kinds::Kinds;
use super::occurrence::{NewerVersion, Occurrence, fold};
use super::progress::{self, Expected};
use super::state::{self, FlowState};
use super::summary::summary;

pub use text::section;

/// One flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Timeline {
    /// The correlation id of all its facts; of an order flow, the order.
    pub flow_id: Uuid,
    /// Which declared kind of flow it is, by the fact that it begins with.
    pub kind: Option<String>,
    /// How it is.
    pub state: FlowState,
    /// Whether it has ended and nothing is owed any more.
    pub finished: bool,
    /// The facts that end it, `<domain>.<fact>`, first one first.
    pub ended_with: Vec<String>,
    /// When its first fact happened.
    pub started_at: Timestamp,
    /// From the first fact to the last, in milliseconds.
    pub duration_ms: i64,
    /// What happened, in the order of the stream: a fact that is told in several majors once.
    pub facts: Vec<TimelineEvent>,
    /// What is still owed, by whom, and until when.
    pub expected: Vec<Expected>,
    /// What should not be.
    pub anomalies: Vec<String>,
    /// Facts that were stored since it began and not looked at: any about other keys than its own may be among them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unread: Option<u64>,
}

/// One fact of a flow, as its oldest major tells it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TimelineEvent {
    /// Identity of the fact.
    pub id: Uuid,
    /// What services remember it under, in whatever major it came to them.
    pub occurrence_id: Uuid,
    /// `<domain>.<fact>.v<major>`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The service that said it.
    pub service: String,
    /// The subscriber, endpoint or timer in it.
    pub speaker: String,
    /// What it is about: order is kept by it.
    pub key: String,
    /// When it happened.
    pub time: Timestamp,
    /// Since the flow began, in milliseconds. Clocks of different services may make it negative.
    pub delay_ms: i64,
    /// Place of the first occurrence in the stream.
    pub stream_sequence: u64,
    /// When that was stored.
    pub stored_at: Timestamp,
    /// The key's gapless version in its source; 0 when it is not known.
    pub key_sequence: u64,
    /// The fact that was reacted to.
    pub caused_by: Option<Uuid>,
    /// Its name, `<domain>.<fact>`, when it is in the stream.
    pub because_of: Option<String>,
    /// How many facts lead to this one.
    pub depth: usize,
    /// The body in a few words.
    pub phrase: String,
    /// The body.
    pub data: Value,
    /// The newer majors in which it is told as well.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub twins: Vec<NewerVersion>,
    /// Places of further copies that say the same.
    pub duplicates: Vec<u64>,
    /// Places of messages under the same id that say something else.
    pub conflicts: Vec<u64>,
}

impl TimelineEvent {
    /// The name without its major, `<domain>.<fact>`.
    pub fn fact(&self) -> &str {
        self.event_type.rsplit_once(".v").map_or(self.event_type.as_str(), |(fact, _major)| fact)
    }

    /// Place of the last major that tells it: who hears that one has come to it.
    pub fn last_place(&self) -> u64 {
        self.twins.iter().map(|twin| twin.stream_sequence).fold(self.stream_sequence, u64::max)
    }

    /// The numbers that its service gave to its majors; none when they are not known.
    fn key_sequences(&self) -> impl Iterator<Item = u64> {
        let twins = self.twins.iter().map(|twin| twin.key_sequence);
        std::iter::once(self.key_sequence).chain(twins).filter(|sequence| *sequence > 0)
    }
}

impl Timeline {
    /// As [`Timeline::of`] where only the flows are known, so that failures and compensations are inferred from their steps.
    pub fn new(flow_id: Uuid, facts: Vec<RecordedEvent>, flows: &[Flow], now: Timestamp) -> Option<Self> {
        Self::of(flow_id, facts, &Kinds::new(&[], flows, BTreeSet::new()), now)
    }

    /// The flow `flow_id` as it stands at `now`. Nothing when none of the events is of it.
    pub fn of(flow_id: Uuid, facts: Vec<RecordedEvent>, kinds: &Kinds, now: Timestamp) -> Option<Self> {
        let mut facts: Vec<RecordedEvent> =
            facts.into_iter().filter(|fact| fact.metadata.correlation_id == flow_id).collect();
        facts.sort_by_key(|fact| fact.stream_sequence);
        let occurrences = fold(facts);
        let started_at = occurrences.first()?.fact.metadata.time;
        let told = tell(&occurrences, started_at, kinds);
        let kind = told.iter().find_map(|fact| kinds.begun_by(fact.fact()));
        let flow = kind.map(|kind| &kind.flow);
        let (expected, ended_with) = flow.map(|flow| progress::of(flow, &told, now)).unwrap_or_default();
        Some(Self {
            flow_id,
            kind: flow.map(|flow| flow.name.clone()),
            state: state::of(kind, &told, &expected, &ended_with, now),
            finished: !ended_with.is_empty() && expected.is_empty(),
            duration_ms: told.iter().map(|fact| fact.delay_ms).max().unwrap_or_default(),
            anomalies: anomalies(flow_id, &told, &ended_with, Causes::AllRead),
            started_at,
            ended_with,
            expected,
            facts: told,
            unread: None,
        })
    }

    /// The same when its facts about its own key were read and no others.
    pub fn without_other_keys(self, unread: u64) -> Self {
        let anomalies = anomalies(self.flow_id, &self.facts, &self.ended_with, Causes::SomeUnread);
        Self { anomalies, unread: Some(unread), ..self }
    }

    /// How long after `now` its state changes if no further event comes. `now` is the time that it was derived for.
    pub fn next_change_in_ms(&self, kinds: &Kinds, now: Timestamp) -> Option<i64> {
        let kind = self.facts.iter().find_map(|event| kinds.begun_by(event.fact()))?;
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

    /// What people call it: the key that it started from, else its id.
    pub fn name(&self) -> String {
        let own = self.facts.iter().find(|fact| ids::flow(&fact.key) == self.flow_id);
        own.map_or_else(|| self.flow_id.to_string(), |fact| fact.key.clone())
    }

    /// Whether a fact of this name, `<domain>.<fact>`, is in it.
    pub fn has(&self, fact: &str) -> bool {
        self.facts.iter().any(|told| told.fact() == fact)
    }
}

fn tell(occurrences: &[Occurrence], started_at: Timestamp, kinds: &Kinds) -> Vec<TimelineEvent> {
    let messages = occurrences.iter().flat_map(Occurrence::messages);
    let by_id: HashMap<Uuid, &RecordedEvent> = messages.map(|fact| (fact.metadata.id, fact)).collect();
    let tell_one = |occurrence: &Occurrence| {
        let fact = &occurrence.fact;
        let metadata = &fact.metadata;
        TimelineEvent {
            id: metadata.id,
            occurrence_id: metadata.occurrence(),
            event_type: metadata.event_type.to_string(),
            service: fact.service().to_owned(),
            speaker: fact.speaker().to_owned(),
            key: metadata.key.clone(),
            time: metadata.time,
            delay_ms: metadata.time.unix_millis() - started_at.unix_millis(),
            stream_sequence: fact.stream_sequence,
            stored_at: fact.stored_at,
            key_sequence: metadata.sequence,
            caused_by: metadata.causation_id,
            because_of: metadata.causation_id.and_then(|cause| by_id.get(&cause)).map(|cause| cause.fact()),
            depth: depth(fact, &by_id),
            phrase: summary(&fact.data, &metadata.key, &kinds.personal_fields),
            data: fact.data.clone(),
            twins: occurrence.twins(),
            duplicates: occurrence.duplicates.clone(),
            conflicts: occurrence.conflicts.clone(),
        }
    };
    occurrences.iter().map(tell_one).collect()
}

/// Steps along the causes, as far as they are known. A ring of causes, which nobody of ours makes, ends the walk.
fn depth(fact: &RecordedEvent, by_id: &HashMap<Uuid, &RecordedEvent>) -> usize {
    let causes = std::iter::successors(Some(fact), |fact| by_id.get(&fact.metadata.causation_id?).copied());
    causes.skip(1).take(by_id.len()).count()
}

/// Whether a cause that is not there is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Causes {
    AllRead,
    SomeUnread,
}

fn anomalies(flow_id: Uuid, facts: &[TimelineEvent], ended_with: &[String], causes: Causes) -> Vec<String> {
    let mut found = Vec::new();
    if ended_with.len() > 1 {
        let names: Vec<String> = ended_with.iter().map(|fact| display_name(fact)).collect();
        found.push(format!("it ended in more than one way: {}", names.join(", ")));
    }
    for fact in facts {
        let name = display_name(fact.fact());
        for place in &fact.conflicts {
            found.push(format!("{name} says something else at {place} than at {}, under one id", fact.stream_sequence));
        }
        if let (Some(cause), None, Causes::AllRead) = (fact.caused_by, &fact.because_of, causes) {
            found.push(format!("the cause of {name}, {cause}, is not in the stream"));
        }
    }
    found.extend(misnumbered(flow_id, facts));
    found
}

/// Repeats and holes in the numbers that a service gives to its facts about one key.
///
/// A hole is between two numbers that were seen: what is before the first may have been said in an earlier flow, or have
/// expired. Only the flow's own key is its own: between its facts about another one are those of other flows.
fn misnumbered(flow_id: Uuid, facts: &[TimelineEvent]) -> Vec<String> {
    let mut numbers: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
    for fact in facts {
        numbers.entry((fact.service.as_str(), fact.key.as_str())).or_default().extend(fact.key_sequences());
    }
    let mut found = Vec::new();
    for ((service, key), mut seen) in numbers {
        seen.sort_unstable();
        for pair in seen.windows(2) {
            match pair[1] - pair[0] {
                0 => found.push(format!("{service} gave the number {} to two facts", pair[0])),
                1 => {}
                _ if ids::flow(key) != flow_id => {}
                2 => found.push(format!("fact number {} of {service} is not in the stream", pair[0] + 1)),
                _ => found.push(format!(
                    "facts number {} to {} of {service} are not in the stream",
                    pair[0] + 1,
                    pair[1] - 1
                )),
            }
        }
    }
    found
}
